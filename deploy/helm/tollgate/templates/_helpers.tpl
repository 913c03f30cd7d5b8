{{/* Non-empty unless `enabled` is false. After `helm upgrade --reuse-values`, any newer value can be absent. */}}
{{- define "tollgate.enabled" -}}
{{ if ne (toString .Values.enabled) "false" }}true{{ end }}
{{- end }}

{{/* Name of the StatefulSet and the client service. Kubernetes appends 11 characters to it in a label of at most 63. */}}
{{- define "tollgate.name" -}}
{{- $app := .Values.nameOverride | default "tollgate" -}}
{{- contains $app .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $app) | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* DNS domain of the pods, below the headless service. */}}
{{- define "tollgate.podDomain" -}}
{{ include "tollgate.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.cluster.domain }}
{{- end }}

{{- define "tollgate.scheme" -}}
{{ or .Values.tls.existingSecret (.Values.config.tls).cert_file | empty | ternary "http" "https" }}
{{- end }}

{{- define "tollgate.selectorLabels" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "tollgate" | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "tollgate.labels" -}}
{{ include "tollgate.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* The founders, as --nodes takes them. They do not depend on `replicas`, so scaling restarts no pod.
     After a recovery, the others must also find the recovered pod. */}}
{{- define "tollgate.founders" -}}
{{- $ordinals := until (int .Values.cluster.founders) -}}
{{- $recovered := (.Values.recovery).pod | default 0 | int -}}
{{- if lt $recovered (int .Values.replicas) -}}
{{- $ordinals = append $ordinals $recovered | uniq -}}
{{- end -}}
{{- range $ordinal := $ordinals -}}
{{ if $ordinal }},{{ end }}{{ add1 $ordinal }}={{ include "tollgate.name" $ }}-{{ $ordinal }}.{{ include "tollgate.podDomain" $ }}:9101
{{- end -}}
{{- end }}

{{/* config.llm.drain_timeout in seconds. */}}
{{- define "tollgate.llmDrainSeconds" -}}
{{- $timeout := dig "drain_timeout" "120s" (.Values.config.llm | default dict) | toString -}}
{{- if not (regexMatch "^[0-9]+[smh]$" $timeout) -}}
{{- fail "config.llm.drain_timeout must be whole seconds, minutes or hours, such as 90s or 10m" -}}
{{- end -}}
{{- mul (regexFind "[0-9]+" $timeout | atoi) (get (dict "s" 1 "m" 60 "h" 3600) (regexFind "[smh]" $timeout)) -}}
{{- end }}

{{/* The container port of each enabled protocol. After `helm upgrade --reuse-values`, its section can be absent. */}}
{{- define "tollgate.protocolPorts" -}}
{{- range $protocol, $port := dict "resp" 6380 "rls" 8081 }}
{{- if (index $.Values $protocol | default dict).enabled }}
{{ $protocol }}: {{ $port }}
{{- else if index $.Values.config $protocol }}
{{- fail (printf "config.%s requires %s.enabled=true" $protocol $protocol) }}
{{- end }}
{{- end }}
{{- end }}
