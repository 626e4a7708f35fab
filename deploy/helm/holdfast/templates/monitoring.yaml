{{- $credential := dict "name" (print .Release.Name "-metrics") "key" "credential" | toJson }}
{{- range $component, $serverName := dict "server" "node.holdfast" "s3" "client.holdfast" }}
{{- if and $.Values.metrics.serviceMonitor.enabled (or (eq $component "server") $.Values.s3.enabled) }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "holdfast.metadata" (list $ $component) }}
    {{- with $.Values.metrics.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "holdfast.selector" (list $ $component) | nindent 6 }}
  endpoints:
    - port: metrics
      {{- if not $.Values.metrics.open }}
      scheme: https
      tlsConfig:
        serverName: {{ $serverName }}
        ca: {secret: {{ $credential }}}
        cert: {secret: {{ $credential }}}
        keySecret: {{ $credential }}
      {{- end }}
{{- end }}
{{- end }}
