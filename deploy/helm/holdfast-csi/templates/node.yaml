{{- $directory := include "holdfast-csi.pluginDir" . -}}
apiVersion: apps/v1
kind: DaemonSet
{{ include "holdfast-csi.workload" (list . "node") }}
  template:
    {{- include "holdfast-csi.pod" (list . "node" .Values.node) | nindent 4 }}
      serviceAccountName: {{ .Release.Name }}-node
      # Under SELinux, the sidecars could not otherwise use sockets on the host.
      securityContext: {runAsUser: 0, seLinuxOptions: {type: spc_t}}
      containers:
        - {{- include "holdfast-csi.container" . | nindent 10 }}
          args:
            - csi
            - node
            {{- include "holdfast-csi.pluginArgs" . | nindent 12 }}
            - --node-id=$(NODE_NAME)
            - --mounter-dir={{ $directory }}
            - --run-dir=/run/holdfast/{{ .Values.driverName }}
            {{- if ne (.Values.node.fsGroup | default "RootOnly") "RootOnly" }}
            - --fs-group={{ .Values.node.fsGroup }}
            {{- end }}
            {{- if not .Values.node.upgradeMounts }}
            - --no-upgrade
            {{- end }}
          resources: {{ toJson .Values.node.resources }}
          securityContext: {privileged: true}
          {{ include "holdfast-csi.probe" . }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            {{- include "holdfast-csi.hostMounts" . | nindent 12 }}
        - {{- include "holdfast-csi.sidecar" (list . "registrar") | nindent 10 }}
            - --kubelet-registration-path={{ $directory }}/socket/csi.sock
        - {{- include "holdfast-csi.sidecar" (list . "liveness") | nindent 10 }}
            - --http-endpoint=:9808
            - --probe-timeout=8s
      volumes:
        # A subdirectory, so that the sidecars cannot replace the binary that the mounter runs.
        - {name: socket, hostPath: {path: "{{ $directory }}/socket", type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: "{{ clean .Values.kubeletDir }}/plugins_registry", type: Directory}}
        {{- include "holdfast-csi.hostVolumes" . | nindent 8 }}
