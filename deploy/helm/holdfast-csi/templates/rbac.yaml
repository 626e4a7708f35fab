{{- /* The rights of the controller's sidecars. */ -}}
{{- $account := dict "kind" "ServiceAccount" "name" (print .Release.Name "-controller") "namespace" .Release.Namespace }}
{{- $role := print .Values.driverName "-controller" }}
{{- $labels := include "holdfast-csi.labels" . | fromYaml | toJson -}}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $account.name }}, namespace: {{ quote $account.namespace }}, labels: {{ $labels }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $role }}, labels: {{ $labels }}}
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [list, watch, create, update, patch]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses, csinodes, volumeattributesclasses], verbs: [get, list, watch]}
  {{- if .Values.snapshots.enabled }}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotclasses, volumesnapshots], verbs: [get, list, watch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, list, watch, update, patch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents/status], verbs: [update, patch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $role }}, labels: {{ $labels }}}
subjects: [{{ toJson $account }}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
{{- range prepend .Values.secretNamespaces .Release.Namespace | uniq }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $role }}, namespace: {{ quote . }}, labels: {{ $labels }}}
rules:
  {{- if and $.Values.onlyOwnSecret (eq . $.Release.Namespace) }}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ tpl (required "onlyOwnSecret needs secretName" $.Values.secretName) $ | quote }}], verbs: [get]}
  {{- else }}
  - {apiGroups: [""], resources: [secrets], verbs: [get]}
  {{- end }}
  {{- if eq . $.Release.Namespace }}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $role }}, namespace: {{ quote . }}, labels: {{ $labels }}}
subjects: [{{ toJson $account }}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $role }}}
{{- end }}
