{{- if and (include "tollgate.enabled" .) (.Values.recovery).action }}
{{- $name := include "tollgate.name" . }}
{{- $action := .Values.recovery.action }}
{{- $ordinal := .Values.recovery.pod | default 0 | int }}
{{- $claim := printf "data-%s-%d" $name $ordinal }}
{{- if ge $ordinal (int .Values.replicas) }}
{{- fail "recovery.pod must be below replicas, or the recovered node would never start" }}
{{- end }}
{{- $existing := lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim }}
{{- if dig "metadata" "deletionTimestamp" "" $existing }}
{{- fail (printf "%s is still being deleted: scale the StatefulSet to 0, and wait until the claim is gone" $claim) }}
{{- end }}
{{- if and (eq $action "restore") (not $existing) }}
{{ include "tollgate.keptClaim" (list . $claim .Values.persistence) }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ trunc 45 $name | trimSuffix "-" }}-{{ $action }}-{{ toJson .Values | sha256sum | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tollgate.labels" . | nindent 4 }}
spec:
  # The command fails while a pod is still stopping, and is safe to repeat.
  backoffLimit: 6
  template:
    metadata:
      {{- include "tollgate.jobPodMetadata" (list . "tollgate-recovery") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "tollgate.podSettings" . | nindent 6 }}
      containers:
        - name: {{ $action }}
          {{- include "tollgate.image" . | nindent 10 }}
          {{- if eq $action "restore" }}
          args: [restore, {{ printf "/backups/%s" (.Values.recovery.file | default "") | quote }}, --data=/data/node, --node={{ add1 $ordinal }}]
          env:
            - {name: TOLLGATE_SECRETS__MASTER_KEY_FILE, value: /etc/tollgate/keys/master.key}
            - {name: TOLLGATE_CLUSTER__ADVERTISE, value: "{{ $name }}-{{ $ordinal }}.{{ include "tollgate.podDomain" . }}:9101"}
          {{- else }}
          args: [recover, --data=/data/node, {{ eq $action "recover" | ternary "--confirm" "--dry-run" }}]
          {{- end }}
          {{- include "tollgate.containerSettings" . | nindent 10 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- if eq $action "restore" }}
            - {name: backups, mountPath: /backups, readOnly: true}
            {{- include "tollgate.secretMounts" . | nindent 12 }}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: {{ $claim }}}
        {{- if eq $action "restore" }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ include "tollgate.backupClaim" . | quote }}}
        {{- include "tollgate.secretVolumes" . | nindent 8 }}
        {{- end }}
{{- end }}
