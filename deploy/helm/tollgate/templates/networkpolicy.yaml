{{- if include "tollgate.enabled" . }}
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "tollgate.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tollgate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "tollgate.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9101}]
      from:
        - podSelector:
            matchLabels:
              {{- include "tollgate.selectorLabels" . | nindent 14 }}
    - ports:
        - {port: 8080}
        {{- range $protocol, $port := include "tollgate.protocolPorts" . | fromYaml }}
        - {port: {{ $port }}}
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
        {{- if ($.Values.backup).enabled }}
        - podSelector:
            matchLabels: {app.kubernetes.io/name: tollgate-backup, app.kubernetes.io/instance: {{ $.Release.Name | quote }}}
        {{- end }}
      {{- end }}
{{- end }}
{{- end }}
