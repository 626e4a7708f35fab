{{/* Templates that take a list get the context and a component: server, s3 or console. */}}

{{- define "holdfast.selector" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{/* The list may end with a name other than the component's. Ends inside the labels. */}}
{{- define "holdfast.metadata" -}}
{{- $root := first . -}}
metadata:
  name: {{ $root.Release.Name }}-{{ last . }}
  namespace: {{ quote $root.Release.Namespace }}
  labels: {{- include "holdfast.selector" . | nindent 4 }}
    app.kubernetes.io/version: {{ quote $root.Chart.AppVersion }}
    app.kubernetes.io/managed-by: {{ $root.Release.Service }}
{{- end }}

{{/* Takes the release and a count. The DNS names of that many servers. */}}
{{- define "holdfast.servers" -}}
{{- $release := first . }}
{{- range until (int (last .)) }}
{{- if . }},{{ end }}{{ $release.Name }}-server-{{ . }}.{{ $release.Name }}-server.{{ $release.Namespace }}.svc
{{- end }}
{{- end }}

{{/* What clients connect to. Every majority of five includes one of the first three, so the list never changes. */}}
{{- define "holdfast.seeds" -}}
{{ include "holdfast.servers" (list .Release 3) }}
{{- end }}

{{/* The selector and the pod template of a workload. Ends inside the pod's spec. */}}
{{- define "holdfast.pod" -}}
{{- $root := first . }}
{{- $values := get $root.Values (last .) -}}
selector:
  matchLabels: {{- include "holdfast.selector" . | nindent 4 }}
template:
  metadata:
    labels: {{- include "holdfast.selector" . | nindent 6 }}
    {{- with $values.podAnnotations }}
    annotations: {{ toJson . }}
    {{- end }}
  spec:
    {{- range $key := list "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
    {{- with get $values $key }}
    {{ $key }}: {{ toJson . }}
    {{- end }}
    {{- end }}
    {{- with $root.Values.global.imagePullSecrets }}
    imagePullSecrets: {{ toJson . }}
    {{- end }}
    # They would set variables that start with HOLDFAST_.
    enableServiceLinks: false
    automountServiceAccountToken: {{ eq (last .) "server" }}
    securityContext:
      runAsNonRoot: true
      runAsUser: 65534
      runAsGroup: 65534
      fsGroup: 65534
      fsGroupChangePolicy: OnRootMismatch
      seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* An anti-affinity term for the component's pods on one node. */}}
{{- define "holdfast.sameNode" -}}
{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ include "holdfast.selector" . | fromYaml | toJson }}}}
{{- end }}

{{/* Ends inside the container's environment. */}}
{{- define "holdfast.container" -}}
{{- $root := first . }}
{{- $values := get $root.Values (last .) }}
{{- $image := $root.Values.global.image }}
{{- $repository := required "set global.image.repository to the image of deploy/Dockerfile" $image.repository -}}
image: "{{ $repository }}:{{ $image.tag | default $root.Chart.AppVersion }}"
imagePullPolicy: {{ $image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
resources: {{ toJson $values.resources }}
env:
  {{- with $root.Values.logLevel }}
  - {name: HOLDFAST_LOG, value: {{ quote . }}}
  {{- end }}
  {{- range $values.env }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* A container that can reach the servers. */}}
{{- define "holdfast.connected" -}}
{{ include "holdfast.container" . }}
  - {name: HOLDFAST_VOLMGR, value: {{ include "holdfast.seeds" (first .) | quote }}}
  - {name: HOLDFAST_CREDENTIAL, value: /secrets/credential}
{{- end }}

{{/* A gateway that starts before the servers would exit, and the kubelet would delay its restart by up to five minutes. Both credentials may list keys. */}}
{{- define "holdfast.waitForServers" -}}
name: wait-for-servers
{{ include "holdfast.connected" . }}
command: [sh, -c, "trap 'exit 1' TERM; until holdfast s3 key list > /dev/null; do sleep 2; done"]
volumeMounts:
  - {name: secrets, mountPath: /secrets}
{{- end }}

{{/* The Secret that the servers fill with a certificate for the gateway or the console, if it needs one. */}}
{{- define "holdfast.ownTlsSecret" -}}
{{- $values := get (first .).Values (last .) }}
{{- if and $values.enabled (not $values.tlsSecret) (not $values.insecure) }}{{ (first .).Release.Name }}-{{ last . }}-tls{{ end }}
{{- end }}

{{/* The Secret with its certificate. Empty for plain HTTP. */}}
{{- define "holdfast.tlsSecret" -}}
{{ (get (first .).Values (last .)).tlsSecret | default (include "holdfast.ownTlsSecret" .) }}
{{- end }}

{{/* The container of the gateway or the console. Ends inside its arguments. */}}
{{- define "holdfast.client" -}}
{{- $values := get (first .).Values (last .) -}}
name: holdfast
{{ include "holdfast.connected" . }}
args:
  {{- range ternary (list "s3" "serve") (list "console") (eq (last .) "s3") }}
  - {{ . }}
  {{- end }}
  {{- if include "holdfast.tlsSecret" . }}
  - --tls-cert=/secrets/tls.crt
  - --tls-key=/secrets/tls.key
  {{- else }}
  - --insecure
  {{- end }}
  {{- range $values.extraArgs }}
  - {{ quote . }}
  {{- end }}
{{- end }}

{{/* Its volume /secrets. Because the key is named, the pod waits until the servers have stored the credential. */}}
{{- define "holdfast.clientSecrets" -}}
name: secrets
projected:
  defaultMode: 288 # 0440
  sources:
    - secret: {name: {{ (first .).Release.Name }}-{{ last . }}, items: [{key: credential, path: credential}]}
    {{- with include "holdfast.tlsSecret" . }}
    - secret: {name: {{ quote . }}, items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]}
    {{- end }}
{{- end }}

{{- define "holdfast.service" -}}
{{- $service := (get (first .).Values (last .)).service -}}
apiVersion: v1
kind: Service
{{ include "holdfast.metadata" . }}
  {{- with $service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $service.type }}
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - {name: {{ last . }}, port: {{ $service.port }}, targetPort: {{ last . }}}
{{- end }}

{{- define "holdfast.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "holdfast.metadata" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "holdfast.selector" . | nindent 6 }}
{{- end }}
