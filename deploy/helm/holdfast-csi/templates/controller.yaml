apiVersion: apps/v1
kind: Deployment
{{ include "holdfast-csi.workload" (list . "controller") }}
  # Each sidecar elects its own leader, and one process should order all calls for a volume.
  replicas: 1
  strategy: {type: Recreate}
  template:
    {{- include "holdfast-csi.pod" (list . "controller" .Values.controller) | nindent 4 }}
      serviceAccountName: {{ .Release.Name }}-controller
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - {{- include "holdfast-csi.container" . | nindent 10 }}
          args:
            - csi
            - controller
            {{- include "holdfast-csi.pluginArgs" . | nindent 12 }}
            - --volume-name-prefix={{ .Values.volumeNamePrefix }}
          resources: {{ toJson .Values.controller.resources }}
          {{ include "holdfast-csi.unprivileged" . }}
          {{ include "holdfast-csi.probe" . }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- range $index, $name := list "provisioner" "resizer" "snapshotter" }}
        {{- if or (ne $name "snapshotter") $.Values.snapshots.enabled }}
        - {{- include "holdfast-csi.sidecar" (list $ $name) | nindent 10 }}
            - --leader-election
            - --timeout=60s
            - --http-endpoint=:{{ add 8080 $index }}
            {{- if eq $name "provisioner" }}
            - --volume-name-prefix={{ $.Values.volumeNamePrefix }}
            {{- else if eq $name "resizer" }}
            - --handle-volume-inuse-error=false
            {{- end }}
          ports:
            - {name: {{ $name }}, containerPort: {{ add 8080 $index }}}
        {{- end }}
        {{- end }}
        - {{- include "holdfast-csi.sidecar" (list . "liveness") | nindent 10 }}
            - --http-endpoint=:9808
            - --probe-timeout=8s
      volumes:
        - {name: socket, emptyDir: {}}
