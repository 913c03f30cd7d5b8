{{/* The parts that the nodes' pods and those of the Jobs share. */}}

{{- define "tollgate.podSettings" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "priorityClassName" "tolerations" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- define "tollgate.image" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{- define "tollgate.containerSettings" -}}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "tollgate.secretMounts" -}}
- {name: keys, mountPath: /etc/tollgate/keys, readOnly: true}
{{- if .Values.tls.existingSecret }}
- {name: tls, mountPath: /etc/tollgate/tls, readOnly: true}
{{- end }}
{{- end }}

{{- define "tollgate.keysSecret" -}}
{{ .Values.keys.existingSecret | default (printf "%s-keys" (include "tollgate.name" .)) }}
{{- end }}

{{/* Not empty if `config.auth` opens no scope. Only then does a new cluster get the first tokens. */}}
{{- define "tollgate.requiresTokens" -}}
{{- $auth := .Values.config.auth -}}
{{- if or (not $auth) (and (kindIs "map" $auth) (not $auth.anonymous)) }}true{{ end -}}
{{- end }}

{{/* 288 is mode 0440: a node rejects world-readable keys. */}}
{{- define "tollgate.secretVolumes" -}}
- name: keys
  secret: {secretName: {{ include "tollgate.keysSecret" . | quote }}, defaultMode: 288}
{{- with .Values.tls.existingSecret }}
- name: tls
  secret: {secretName: {{ quote . }}, defaultMode: 288}
{{- end }}
{{- end }}

{{/* The keys that come from topology labels, as JSON. A location in `config` or `extraEnv` takes precedence. */}}
{{- define "tollgate.detectedKeys" -}}
{{- $detected := list }}
{{- range $key := list "region" "zone" }}
{{- $isSet := hasKey ($.Values.config.cluster | default dict) $key }}
{{- range $.Values.extraEnv }}
{{- $isSet = or $isSet (eq .name (printf "TOLLGATE_CLUSTER__%s" (upper $key))) }}
{{- end }}
{{- if not $isSet }}
{{- $detected = append $detected $key }}
{{- end }}
{{- end }}
{{- toJson $detected }}
{{- end }}

{{- define "tollgate.env" -}}
{{- if eq ((.Values.topology).source | default "pod") "pod" }}
{{- range include "tollgate.detectedKeys" . | fromJsonArray }}
- name: TOLLGATE_CLUSTER__{{ upper . }}
  valueFrom:
    fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/{{ . }}']"}
{{- end }}
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The metadata of a Job's pod. Takes (root, name). Another name keeps it out of the Services and the disruption budget. */}}
{{- define "tollgate.jobPodMetadata" -}}
{{- $root := index . 0 -}}
{{- /* A service mesh's sidecar would keep the Job running. */ -}}
{{- $own := dict "app.kubernetes.io/name" (index . 1) "sidecar.istio.io/inject" "false" -}}
labels:
  {{- merge $own (include "tollgate.labels" $root | fromYaml) ($root.Values.podLabels | default dict) | toYaml | nindent 2 }}
annotations: {linkerd.io/inject: disabled}
{{- end }}

{{- define "tollgate.backupClaim" -}}
{{ (.Values.backup).existingClaim | default (printf "%s-backup" (include "tollgate.name" .)) }}
{{- end }}

{{/* A claim that outlives the release. Takes (root, name, values with size and storageClass). */}}
{{- define "tollgate.keptClaim" -}}
{{- $root := index . 0 }}{{ $values := index . 2 -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ index . 1 }}
  namespace: {{ $root.Release.Namespace | quote }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with $values.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ $values.size | default "20Gi" }}
{{- end }}
