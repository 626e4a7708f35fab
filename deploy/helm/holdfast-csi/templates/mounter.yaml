{{- $kept := set (pick . "Chart" "Release" "Values") "Kept" (include "holdfast-csi.keptMounter" . | fromYaml) -}}
apiVersion: apps/v1
kind: DaemonSet
{{ include "holdfast-csi.workload" (list . "mounter") }}
  # A restart ends the node's mounts, so there are no automatic updates and no liveness probe.
  updateStrategy: {type: OnDelete}
  template:
    {{- include "holdfast-csi.pod" (list $kept "mounter" .Values.node) | nindent 4 }}
      automountServiceAccountToken: false
      # A mount reads its callers' groups and capabilities from /proc.
      hostPID: true
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      terminationGracePeriodSeconds: 60
      containers:
        - {{- include "holdfast-csi.container" $kept | nindent 10 }}
          args:
            - csi
            - mounter
            - --dir={{ include "holdfast-csi.pluginDir" . }}
          resources: {{ toJson .Values.mounter.resources }}
          securityContext: {privileged: true}
          volumeMounts:
            {{- include "holdfast-csi.hostMounts" . | nindent 12 }}
            {{- with .Values.mounter.cacheDir }}
            - {name: cache, mountPath: {{ quote . }}}
            {{- end }}
      volumes:
        {{- include "holdfast-csi.hostVolumes" . | nindent 8 }}
        {{- with .Values.mounter.cacheDir }}
        - {name: cache, hostPath: {path: {{ quote . }}, type: DirectoryOrCreate}}
        {{- end }}
