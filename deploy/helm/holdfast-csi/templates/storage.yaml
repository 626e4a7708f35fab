apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ quote .Values.driverName }}
  labels: {{- include "holdfast-csi.labels" . | nindent 4 }}
spec:
  attachRequired: false
  fsGroupPolicy: File
  {{- if eq (toString .Values.node.fsGroup) "FromPod" }}
  podInfoOnMount: true
  {{- end }}
  # Delivers renewed Secrets to running mounts.
  requiresRepublish: true
  volumeLifecycleModes: [Persistent]
{{- with .Values.storageClass }}
{{- if .create }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ quote .name }}
  labels: {{- include "holdfast-csi.labels" $ | nindent 4 }}
  annotations:
    storageclass.kubernetes.io/is-default-class: {{ quote .default }}
provisioner: {{ quote $.Values.driverName }}
allowVolumeExpansion: true
reclaimPolicy: {{ .reclaimPolicy }}
mountOptions: {{ toJson .mountOptions }}
{{- if or .parameters $.Values.secretName }}
parameters:
  {{- range $name, $value := .parameters }}
  {{ quote $name }}: {{ quote $value }}
  {{- end }}
  {{- include "holdfast-csi.secretParameters" (list $ "provisioner" "controller-expand" "node-stage" "node-publish") }}
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.snapshots.enabled }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ quote .Values.snapshots.className }}
  labels: {{- include "holdfast-csi.labels" . | nindent 4 }}
driver: {{ quote .Values.driverName }}
deletionPolicy: {{ .Values.snapshots.deletionPolicy }}
{{- with include "holdfast-csi.secretParameters" (list . "snapshotter" "snapshotter-list") }}
parameters: {{- . }}
{{- end }}
{{- end }}
