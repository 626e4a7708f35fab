{{- if .Values.s3.enabled }}
{{- $it := list . "s3" }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty (include "holdfast.tlsSecret" $it)) -}}
apiVersion: apps/v1
kind: Deployment
{{ include "holdfast.metadata" $it }}
spec:
  replicas: {{ .Values.s3.replicas }}
  {{- include "holdfast.pod" $it | nindent 2 }}
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, podAffinityTerm: {{ include "holdfast.sameNode" $it }}}
      initContainers:
        - {{- include "holdfast.waitForServers" $it | nindent 10 }}
      containers:
        - {{- include "holdfast.client" $it | nindent 10 }}
            - --listen=0.0.0.0:9000
            - --code={{ .Values.s3.code }}
            - --memory={{ .Values.s3.memory }}
            - --metrics=0.0.0.0:7409
            {{- if .Values.metrics.open }}
            - --open-metrics
            {{- end }}
          ports:
            - {name: s3, containerPort: 9000}
            - {name: metrics, containerPort: 7409}
          livenessProbe:
            httpGet: {path: /_health/live, port: s3, scheme: {{ $scheme }}}
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 5
          readinessProbe: {httpGet: {path: /_health/ready, port: s3, scheme: {{ $scheme }}}, periodSeconds: 3, timeoutSeconds: 10}
          lifecycle:
            # New connections arrive until every node has removed the pod from the Service.
            preStop: {exec: {command: [sleep, "5"]}}
          volumeMounts:
            - {name: secrets, mountPath: /secrets}
      volumes:
        - {{- include "holdfast.clientSecrets" $it | nindent 10 }}
---
{{ include "holdfast.service" $it }}
---
# Separate, so that a load balancer does not expose the metrics.
apiVersion: v1
kind: Service
{{ include "holdfast.metadata" (append $it "s3-metrics") }}
spec:
  clusterIP: None
  selector: {{- include "holdfast.selector" $it | nindent 4 }}
  ports:
    - {name: metrics, port: 7409}
---
{{ include "holdfast.budget" $it }}
{{- end }}
