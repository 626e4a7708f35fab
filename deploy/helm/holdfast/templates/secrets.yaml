{{- /* The servers fill these Secrets, so the manifests contain no secret and are the same at every rendering. */ -}}
{{- $it := list . "server" }}
{{- $secrets := list "cluster" "metrics" }}
{{- if .Values.csi.enabled }}{{ $secrets = append $secrets "csi" }}{{ end }}
{{- if .Values.s3.enabled }}{{ $secrets = concat $secrets (list "s3" "s3-key") }}{{ end }}
{{- if .Values.console.enabled }}{{ $secrets = concat $secrets (list "console" "console-login") }}{{ end }}
{{- range list "s3" "console" }}
{{- if include "holdfast.ownTlsSecret" (list $ .) }}{{ $secrets = append $secrets (print . "-tls") }}{{ end }}
{{- end }}
{{- range $secrets }}
apiVersion: v1
kind: Secret
{{ include "holdfast.metadata" (append $it .) }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
---
{{- end }}
apiVersion: v1
kind: ServiceAccount
{{ include "holdfast.metadata" $it }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "holdfast.metadata" $it }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, update]
    resourceNames:
      {{- range $secrets }}
      - {{ $.Release.Name }}-{{ . }}
      {{- end }}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ .Release.Name }}-server]}
  - {apiGroups: [""], resources: [pods, persistentvolumeclaims], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "holdfast.metadata" $it }}
subjects: [{kind: ServiceAccount, name: {{ .Release.Name }}-server, namespace: {{ quote .Release.Namespace }}}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-server}
