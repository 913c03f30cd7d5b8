{{- if include "tollgate.enabled" . }}
{{- if not .Values.keys.existingSecret }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (printf "%s-keys" (include "tollgate.name" .)) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "tollgate.name" . }}-keys
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tollgate.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and the secrets in them are lost without the master key.
    helm.sh/resource-policy: keep
data:
  {{- range list "cluster.key" "master.key" }}
  {{ . }}: {{ dig "data" . (randBytes 32 | sha256sum | b64enc) $installed }}
  {{- end }}
  {{- range $file, $id := dict "admin.token" "FirstAdmin00" "prometheus.token" "Prometheus00" }}
  {{ $file }}: {{ dig "data" $file (printf "tg_%s_%s" $id (randAlphaNum 32) | b64enc) $installed }}
  {{- end }}
{{- end }}
{{- end }}
