{{- if .Values.priorityQuota }}
# GKE admits pods of these classes only in a namespace with a quota for them. Without "hard", it limits nothing.
apiVersion: v1
kind: ResourceQuota
{{ include "holdfast.metadata" (list . "server" "priority") }}
spec:
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-cluster-critical, system-node-critical]}
{{- end }}
