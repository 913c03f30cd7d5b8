apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tollgate.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tollgate.labels" . | nindent 4 }}
data:
  tollgate.yaml: |
    {{- include "tollgate.config" . | nindent 4 }}
