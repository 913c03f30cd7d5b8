{{- if and (include "tollgate.enabled" .) (.Values.backup).enabled }}
{{- $name := include "tollgate.name" . }}
{{- $backup := .Values.backup }}
{{- if (.Values.config.tls).client_ca_file }}
{{- fail "backup.enabled does not work with config.tls.client_ca_file, because the command has no client certificate" }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ trunc 45 $name | trimSuffix "-" }}-backup
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tollgate.labels" . | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | default "0 3 * * *" | quote }}
  concurrencyPolicy: Forbid
  suspend: {{ not (empty (.Values.recovery).action) }}
  jobTemplate:
    spec:
      backoffLimit: 4
      # A pod that cannot start must not block the next day's backup.
      activeDeadlineSeconds: 21600
      template:
        metadata:
          {{- include "tollgate.jobPodMetadata" (list . "tollgate-backup") | nindent 10 }}
        spec:
          restartPolicy: Never
          {{- include "tollgate.podSettings" . | nindent 10 }}
          containers:
            - name: backup
              {{- include "tollgate.image" . | nindent 14 }}
              args: [backup, --full, --keep={{ $backup.keep | default 7 | int }}, /backups]
              env:
                - name: TOLLGATE_URL
                  value: {{ include "tollgate.scheme" . }}://{{ $name }}.{{ .Release.Namespace }}.svc:{{ .Values.service.port }}
                - name: TOLLGATE_TOKEN
                  valueFrom:
                    secretKeyRef: {name: {{ required "backup.enabled requires backup.tokenSecret" $backup.tokenSecret | quote }}, key: token}
                {{- if $backup.caSecret }}
                - {name: TOLLGATE_CA_FILE, value: /etc/tollgate/ca/ca.crt}
                {{- end }}
              {{- include "tollgate.containerSettings" . | nindent 14 }}
              resources:
                {{- $backup.resources | default dict | toYaml | nindent 16 }}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                {{- if $backup.caSecret }}
                - {name: ca, mountPath: /etc/tollgate/ca, readOnly: true}
                {{- end }}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: {{ include "tollgate.backupClaim" . | quote }}}
            {{- with $backup.caSecret }}
            - name: ca
              secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
            {{- end }}
{{- end }}
