{{- /* The node plugin reports failed mounts as events of its Node, which belong in the namespace "default". */ -}}
{{- $account := dict "kind" "ServiceAccount" "name" (print .Release.Name "-node") "namespace" .Release.Namespace }}
{{- $role := print .Values.driverName "-node" }}
{{- $labels := include "holdfast-csi.labels" . | fromYaml | toJson -}}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $account.name }}, namespace: {{ quote $account.namespace }}, labels: {{ $labels }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $role }}, namespace: default, labels: {{ $labels }}}
rules:
  - {apiGroups: [""], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $role }}, namespace: default, labels: {{ $labels }}}
subjects: [{{ toJson $account }}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $role }}}
