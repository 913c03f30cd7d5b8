{{- if include "tollgate.enabled" . }}
{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "tollgate.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tollgate.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "tollgate.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: api
      scheme: {{ include "tollgate.scheme" . }}
      # The rules expect a scrape every 5 s, and one job per cluster whose name begins with "tollgate".
      interval: 5s
      scrapeTimeout: 4s
      relabelings:
        - {action: replace, targetLabel: job, replacement: "tollgate/{{ .Release.Namespace }}/{{ .Release.Name }}"}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        # The operator adds a label `endpoint`, which would displace the one in the metrics.
        - {action: labeldrop, regex: endpoint}
      {{- if .Values.serviceMonitor.tokenSecret }}
      authorization:
        credentials: {name: {{ quote .Values.serviceMonitor.tokenSecret }}, key: token}
      {{- else if include "tollgate.requiresTokens" . }}
      authorization:
        credentials: {name: {{ include "tollgate.keysSecret" . | quote }}, key: prometheus.token}
      {{- end }}
      {{- with .Values.tls.existingSecret }}
      tlsConfig:
        serverName: {{ include "tollgate.name" $ }}.{{ $.Release.Namespace }}.svc
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
      {{- end }}
{{- end }}
{{- end }}
