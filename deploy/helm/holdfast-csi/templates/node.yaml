{{- $directory := include "holdfast.pluginDir" . -}}
apiVersion: apps/v1
kind: DaemonSet
{{ include "holdfast.workload" (list . "node") }}
  template:
    {{- include "holdfast.pod" (list . "node" .Values.node) | nindent 4 }}
      automountServiceAccountToken: false
      # Under SELinux, the sidecars could not otherwise use sockets on the host.
      securityContext: {runAsUser: 0, seLinuxOptions: {type: spc_t}}
      containers:
        - {{- include "holdfast.container" . | nindent 10 }}
          args:
            - csi
            - node
            {{- include "holdfast.pluginArgs" . | nindent 12 }}
            - --node-id=$(NODE_NAME)
            - --mounter-dir={{ $directory }}
            - --run-dir=/run/holdfast/{{ .Values.driverName }}
            {{- if not .Values.node.upgradeMounts }}
            - --no-upgrade
            {{- end }}
          resources: {{ toJson .Values.node.resources }}
          securityContext: {privileged: true}
          {{ include "holdfast.probe" . }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            {{- include "holdfast.hostMounts" . | nindent 12 }}
        - {{- include "holdfast.sidecar" (list . "registrar") | nindent 10 }}
            - --kubelet-registration-path={{ $directory }}/socket/csi.sock
        - {{- include "holdfast.sidecar" (list . "liveness") | nindent 10 }}
            - --http-endpoint=:9808
            - --probe-timeout=8s
      volumes:
        # A subdirectory, so that the sidecars cannot replace the binary that the mounter runs.
        - {name: socket, hostPath: {path: "{{ $directory }}/socket", type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: "{{ clean .Values.kubeletDir }}/plugins_registry", type: Directory}}
        {{- include "holdfast.hostVolumes" . | nindent 8 }}
