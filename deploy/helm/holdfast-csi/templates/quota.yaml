{{- if .Values.priorityQuota }}
# GKE admits pods of these classes only in a namespace with a quota for them. Without "hard", it limits nothing.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ .Release.Name }}-csi-priority
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "holdfast-csi.labels" . | nindent 4 }}
spec:
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-cluster-critical, system-node-critical]}
{{- end }}
