{{- define "holdfast-csi.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "holdfast-csi.labels" -}}
{{ include "holdfast-csi.selector" . }}
app.kubernetes.io/version: {{ (.Kept).version | default .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Takes the context and a component. Ends inside the workload's spec. */}}
{{- define "holdfast-csi.workload" -}}
{{- $root := first . -}}
metadata:
  name: {{ $root.Release.Name }}-{{ last . }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels: {{- include "holdfast-csi.labels" $root | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "holdfast-csi.selector" $root | nindent 6 }}
      app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes the context, a component and its scheduling values. Ends inside the pod's spec. */}}
{{- define "holdfast-csi.pod" -}}
{{- $root := first . -}}
metadata:
  labels: {{- include "holdfast-csi.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ index . 1 }}
spec:
  {{- pick (last .) "nodeSelector" "tolerations" "priorityClassName" | toYaml | nindent 2 }}
  imagePullSecrets: {{ $root.Values.imagePullSecrets | default ($root.Values.global).imagePullSecrets | default list | toJson }}
  enableServiceLinks: false
{{- end }}

{{/* Without a repository of its own, the chart uses its parent's image. */}}
{{- define "holdfast-csi.image" -}}
{{- $image := .Values.image }}
{{- if not $image.repository }}
{{- $image = merge dict ((.Values.global).image | default dict) $image }}
{{- end }}
{{- $key := ternary "image" "global.image" (empty (.Values.global).image) -}}
repository: {{ required (print "set " $key ".repository to the image of deploy/Dockerfile") $image.repository | quote }}
tag: {{ $image.tag | default .Chart.AppVersion | quote }}
pullPolicy: {{ $image.pullPolicy }}
{{- end }}

{{/*
The tag and version of the installed mounter, if it is to keep them. Helm 4 waits until all pods of a DaemonSet match its
template, even with OnDelete. With --reuse-values, keepImage may be absent.
*/}}
{{- define "holdfast-csi.keptMounter" -}}
{{- if and (dig "keepImage" true .Values.mounter) (not (hasPrefix "v3" .Capabilities.HelmVersion.Version)) }}
{{- $prefix := print (include "holdfast-csi.image" . | fromYaml).repository ":" }}
{{- with ((lookup "apps/v1" "DaemonSet" .Release.Namespace (print .Release.Name "-mounter")).spec).template }}
{{- $image := (first .spec.containers).image }}
{{- if hasPrefix $prefix $image }}
tag: {{ trimPrefix $prefix $image | quote }}
version: {{ get .metadata.labels "app.kubernetes.io/version" | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "holdfast-csi.container" -}}
{{- $image := include "holdfast-csi.image" . | fromYaml -}}
name: holdfast
image: "{{ $image.repository }}:{{ (.Kept).tag | default $image.tag }}"
imagePullPolicy: {{ $image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
env:
  - {name: HOLDFAST_LOG, value: {{ quote .Values.logLevel }}}
  - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
{{- end }}

{{- define "holdfast-csi.pluginArgs" -}}
- --endpoint=/csi/csi.sock
- --driver-name={{ .Values.driverName }}
- {{ tpl (join "," .Values.volmgrs) . | required "set volmgrs to the addresses of the volume managers" | print "--volmgr=" | quote }}
{{- end }}

{{- define "holdfast-csi.pluginDir" -}}
{{ clean .Values.kubeletDir }}/plugins/{{ .Values.driverName }}
{{- end }}

{{- define "holdfast-csi.unprivileged" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* Takes the context and a sidecar's name. Ends inside its arguments. */}}
{{- define "holdfast-csi.sidecar" -}}
{{- $sidecars := (first .).Values.sidecars -}}
name: {{ last . }}
image: {{ get $sidecars (last .) | quote }}
resources: {{ toJson $sidecars.resources }}
{{ include "holdfast-csi.unprivileged" . }}
volumeMounts:
  - {name: socket, mountPath: /csi}
  {{- if eq (last .) "registrar" }}
  - {name: registry, mountPath: /registration}
  {{- end }}
args:
  - --csi-address=/csi/csi.sock
{{- end }}

{{/* The sidecar "liveness" answers it. */}}
{{- define "holdfast-csi.probe" -}}
livenessProbe: {httpGet: {path: /healthz, port: 9808}, periodSeconds: 30, timeoutSeconds: 10, failureThreshold: 5}
{{- end }}

{{/* The node plugin and the mounter see these at the same paths as the kubelet. */}}
{{- define "holdfast-csi.hostMounts" -}}
- {name: kubelet, mountPath: {{ clean .Values.kubeletDir | quote }}, mountPropagation: Bidirectional}
- {name: run, mountPath: /run/holdfast}
{{- end }}

{{- define "holdfast-csi.hostVolumes" -}}
- {name: kubelet, hostPath: {path: {{ clean .Values.kubeletDir | quote }}, type: Directory}}
- {name: run, hostPath: {path: /run/holdfast, type: DirectoryOrCreate}}
{{- end }}

{{/* Takes the context and the uses of the Secret. */}}
{{- define "holdfast-csi.secretParameters" -}}
{{- $root := first . }}
{{- if $root.Values.secretName }}
{{- range rest . }}
  csi.storage.k8s.io/{{ . }}-secret-name: {{ tpl $root.Values.secretName $root | quote }}
  csi.storage.k8s.io/{{ . }}-secret-namespace: {{ quote $root.Release.Namespace }}
{{- end }}
{{- end }}
{{- end }}
