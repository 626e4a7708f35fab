{{- $it := list . "server" }}
{{- $name := .Release.Name }}
{{- $server := .Values.server }}
{{- $disks := until (int $server.disks.count) -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "holdfast.metadata" $it }}
  annotations:
    holdfast/quorum: {{ quote $server.quorum }}
spec:
  serviceName: {{ $name }}-server
  replicas: {{ $server.replicas }}
  # No server becomes ready before the others run.
  podManagementPolicy: Parallel
  {{- include "holdfast.pod" $it | nindent 2 }}
      serviceAccountName: {{ $name }}-server
      # During a rollout or an eviction, or if a claim was deleted, the preStop hook waits until the pod is safe to stop.
      terminationGracePeriodSeconds: 3600
      {{- if not $server.shareNodes }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{ include "holdfast.sameNode" $it }}
      {{- end }}
      containers:
        - name: holdfast
          {{- include "holdfast.container" $it | nindent 10 }}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            {{- if $server.shareNodes }}
            # Placement takes each pod for a host, and the fault tolerance counts nodes.
            - {name: HOLDFAST_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            {{- end }}
            - {name: REVISION, valueFrom: {fieldRef: {fieldPath: "metadata.labels['controller-revision-hash']"}}}
            # These two also serve the commands of "kubectl exec".
            - {name: HOLDFAST_VOLMGR, value: {{ include "holdfast.servers" (list .Release $server.quorum) | quote }}}
            - {name: HOLDFAST_CREDENTIAL, value: /data/pod.pem}
          args:
            - pod
            - serve
            - --pod=$(POD_NAME)
            - --address=$(POD_IP)
            - --host=$({{ ternary "POD_NAME" "NODE_NAME" $server.shareNodes }})
            - --revision=$(REVISION)
            - --dir=/data
            {{- range $disks }}
            - --disk=/disks/{{ . }}
            {{- end }}
            - --record={{ $name }}-cluster
            - --secret={{ $name }}-metrics=viewer
            {{- if .Values.csi.enabled }}
            - --secret={{ $name }}-csi=service:{{ .Values.csi.volumeNamePrefix }}-*{{ if (.Values.csi.storageClass.parameters).cache_group }}:cache-groups{{ end }}
            {{- end }}
            {{- if .Values.s3.enabled }}
            - --secret={{ $name }}-s3=service:*
            - --s3-key={{ $name }}-s3-key={{ .Values.s3.buckets }}
            {{- end }}
            {{- if .Values.console.enabled }}
            - --secret={{ $name }}-console=admin
            - --console-login={{ $name }}-console-login
            {{- end }}
            {{- range $component := list "s3" "console" }}
            {{- $service := print $name "-" $component }}
            {{- $qualified := print $service "." $.Release.Namespace }}
            {{- with include "holdfast.ownTlsSecret" (list $ $component) }}
            - --tls={{ . }}={{ $service }},{{ $qualified }},{{ $qualified }}.svc,{{ $qualified }}.svc.cluster.local,localhost
            {{- end }}
            {{- end }}
            {{- if .Values.metrics.open }}
            - --open-metrics
            {{- end }}
            {{- if $server.masterKeySecret }}
            - --master-key-file=/keys/master.key
            {{- end }}
            {{- range $server.extraArgs }}
            - {{ quote . }}
            {{- end }}
          workingDir: /tmp
          ports:
            - {name: probes, containerPort: 7408}
            - {name: metrics, containerPort: 7409}
          livenessProbe: {httpGet: {path: /live, port: probes}, periodSeconds: 30, timeoutSeconds: 10, failureThreshold: 5}
          readinessProbe: {httpGet: {path: /ready, port: probes}, periodSeconds: 3, timeoutSeconds: 10}
          lifecycle:
            preStop: {httpGet: {path: /stop, port: 7408}}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: metadata, mountPath: /data}
            {{- range $disks }}
            - {name: disk{{ . }}, mountPath: /disks/{{ . }}}
            {{- end }}
            {{- if $server.masterKeySecret }}
            - {name: keys, mountPath: /keys}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- with $server.masterKeySecret }}
        - name: keys
          secret: {secretName: {{ quote . }}, items: [{key: master.key, path: master.key}], defaultMode: 288} # 0440
        {{- end }}
  # Kubernetes keeps these claims when the StatefulSet shrinks or is deleted.
  volumeClaimTemplates:
    {{- $claims := dict "metadata" $server.metadata }}
    {{- range $disks }}{{ $_ := set $claims (print "disk" .) $server.disks }}{{ end }}
    {{- range $claim, $settings := $claims }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: {{ $claim }}}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ quote $settings.size }}}}
        {{- with $settings.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
    {{- end }}
---
apiVersion: v1
kind: Service
{{ include "holdfast.metadata" $it }}
spec:
  clusterIP: None
  # The servers need each other's names to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "holdfast.selector" $it | nindent 4 }}
  ports:
    - {name: metrics, port: 7409}
---
{{ include "holdfast.budget" $it }}
