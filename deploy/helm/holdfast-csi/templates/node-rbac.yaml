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
{{- if eq (toString .Values.node.fsGroup) "FromPod" }}
---
# The kubelet does not pass a pod's fsGroupChangePolicy on.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $role }}, labels: {{ $labels }}}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $role }}, labels: {{ $labels }}}
subjects: [{{ toJson $account }}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
{{- end }}
