{{- if include "tollgate.enabled" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tollgate.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tollgate.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  publishNotReadyAddresses: {{ .Values.service.publishNotReadyAddresses }}
  {{- range $key, $value := pick .Values.service "ipFamilyPolicy" "ipFamilies" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "tollgate.selectorLabels" . | nindent 4 }}
  ports:
    - name: {{ include "tollgate.scheme" . }}
      port: {{ .Values.service.port }}
      targetPort: api
    {{- range $protocol, $port := include "tollgate.protocolPorts" . | fromYaml }}
    - name: {{ $protocol }}
      port: {{ (index $.Values $protocol).port | default $port }}
      targetPort: {{ $protocol }}
      {{- $own := index $.Values.config $protocol }}
      {{- if not (kindIs "map" $own) }}{{ $own = dict }}{{ end }}
      {{- if or $own.tls (and (ne (include "tollgate.scheme" $) "http") (not $own.plaintext)) }}
      appProtocol: tls
      {{- else }}
      appProtocol: {{ eq $protocol "rls" | ternary "grpc" "tcp" }}
      {{- end }}
    {{- end }}
{{- end }}
