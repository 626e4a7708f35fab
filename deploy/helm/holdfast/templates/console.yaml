{{- if .Values.console.enabled }}
{{- $it := list . "console" }}
{{- $name := print .Release.Name "-console" }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty (include "holdfast.tlsSecret" $it)) -}}
apiVersion: apps/v1
kind: Deployment
{{ include "holdfast.metadata" $it }}
spec:
  # Logins are kept in the pod's memory.
  replicas: 1
  {{- include "holdfast.pod" $it | nindent 2 }}
      initContainers:
        - {{- include "holdfast.waitForServers" $it | nindent 10 }}
      containers:
        - {{- include "holdfast.client" $it | nindent 10 }}
            - --listen=0.0.0.0:7480
            - --no-link
            - --users=/users
            - --domain={{ $name }}
            - --domain={{ $name }}.{{ .Release.Namespace }}
            - --domain={{ $name }}.{{ .Release.Namespace }}.svc
            - --domain={{ $name }}.{{ .Release.Namespace }}.svc.cluster.local
          ports:
            - {name: console, containerPort: 7480}
          livenessProbe: {httpGet: {port: console, scheme: {{ $scheme }}}, periodSeconds: 30, timeoutSeconds: 10, failureThreshold: 5}
          readinessProbe: {httpGet: {port: console, scheme: {{ $scheme }}}, periodSeconds: 3, timeoutSeconds: 10}
          volumeMounts:
            - {name: secrets, mountPath: /secrets}
            - {name: users, mountPath: /users}
      volumes:
        - {{- include "holdfast.clientSecrets" $it | nindent 10 }}
        - name: users
          projected:
            sources:
              - secret: {name: {{ $name }}-login, items: [{key: admin.json, path: admin.json}]}
              {{- with .Values.console.usersSecret }}
              - secret: {name: {{ quote . }}}
              {{- end }}
---
{{ include "holdfast.service" $it }}
{{- end }}
