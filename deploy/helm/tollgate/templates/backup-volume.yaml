{{- /*
The claim for backups. Under `WaitForFirstConsumer`, it is bound only once a pod mounts it, and `helm --wait` waits for
that. The Job provides this pod. It cannot be a hook: those run before the claim exists, or after the wait.
*/}}
{{- define "tollgate.backupVolumePod" -}}
metadata:
  {{- include "tollgate.jobPodMetadata" (list . "tollgate-backup-volume") | nindent 2 }}
spec:
  restartPolicy: Never
  {{- include "tollgate.podSettings" . | nindent 2 }}
  containers:
    - name: bind
      {{- include "tollgate.image" . | nindent 6 }}
      args: [version]
      {{- include "tollgate.containerSettings" . | nindent 6 }}
      resources:
        {{- .Values.backup.resources | default dict | toYaml | nindent 8 }}
      volumeMounts:
        - {name: backups, mountPath: /backups}
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: {{ include "tollgate.backupClaim" . | quote }}}
{{- end }}

{{- if and (include "tollgate.enabled" .) (.Values.backup).enabled (not (.Values.backup).existingClaim) }}
{{- $claim := include "tollgate.backupClaim" . }}
{{ include "tollgate.keptClaim" (list . $claim .Values.backup) }}
{{- if ne (dig "status" "phase" "" (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim)) "Bound" }}
{{- $pod := include "tollgate.backupVolumePod" . }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job's pod cannot be changed, so another one needs another name. */}}
  name: {{ trunc 45 (include "tollgate.name" .) | trimSuffix "-" }}-volume-{{ sha256sum $pod | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tollgate.labels" . | nindent 4 }}
spec:
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
