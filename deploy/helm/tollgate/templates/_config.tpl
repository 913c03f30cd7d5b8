{{/* The listen address of each port. All ports use the address family of config.cluster.peer unless they name their own. */}}
{{- define "tollgate.addresses" -}}
{{- $config := .Values.config -}}
{{- $rls := $config.rls -}}
{{- if kindIs "map" $rls }}{{ $rls = $rls.address }}{{ end -}}
{{- $resp := $config.resp -}}
{{- if kindIs "map" $resp }}{{ $resp = $resp.address }}{{ end -}}
{{- $given := dict "cluster.peer" ($config.cluster).peer "http" $config.http "resp" $resp "rls" $rls -}}
{{- $host := ($config.cluster).peer | toString | hasPrefix "[" | ternary "[::]" "0.0.0.0" -}}
{{- range $key, $port := include "tollgate.protocolPorts" . | fromYaml | merge (dict "cluster.peer" 9101 "http" 8080) }}
{{- $address := get $given $key | default (printf "%s:%v" $host $port) }}
{{- if not (has $address (list (printf "0.0.0.0:%v" $port) (printf "[::]:%v" $port))) }}
{{- $address = printf "%s:%v" $host $port }}
{{- end }}
{{ $key }}: {{ quote $address }}
{{- end }}
{{- end }}

{{/* Sets a key that the chart owns. Takes (config, section, key, value). */}}
{{- define "tollgate.own" -}}
{{- $config := index . 0 }}{{ $name := index . 1 }}{{ $key := index . 2 }}{{ $value := index . 3 -}}
{{- $section := get $config $name | default dict -}}
{{- $_ := set $config $name (set $section $key $value) -}}
{{- end }}

{{/* The configuration file: `config`, and the chart's own settings. */}}
{{- define "tollgate.config" -}}
{{- $config := omit (deepCopy .Values.config) "data" -}}
{{- $addresses := include "tollgate.addresses" . | fromYaml -}}
{{- $cluster := set ($config.cluster | default dict) "peer" (get $addresses "cluster.peer") -}}
{{- $_ := set $config "cluster" (omit $cluster "node" "pod_name" "nodes" "advertise" "join" "join_token_file") -}}
{{- if $config.http -}}
{{- $_ := set $config "http" $addresses.http -}}
{{- end -}}

{{- $name := include "tollgate.name" . -}}
{{- $qualified := printf "%s.%s" $name .Release.Namespace -}}
{{- $hosts := list $name $qualified (printf "%s.svc" $qualified) (printf "%s.svc.%s" $qualified .Values.cluster.domain) -}}
{{- $_ := set $config "hosts" (concat $hosts ($config.hosts | default list)) -}}

{{- if not $cluster.tls -}}
{{- include "tollgate.own" (list $config "cluster" "key_file" "/etc/tollgate/keys/cluster.key") -}}
{{- end -}}
{{- include "tollgate.own" (list $config "secrets" "master_key_file" "/etc/tollgate/keys/master.key") -}}
{{- include "tollgate.own" (list $config "secrets" "first_tokens" "/etc/tollgate/keys") -}}
{{- if .Values.tls.existingSecret -}}
{{- include "tollgate.own" (list $config "tls" "cert_file" "/etc/tollgate/tls/tls.crt") -}}
{{- include "tollgate.own" (list $config "tls" "key_file" "/etc/tollgate/tls/tls.key") -}}
{{- end -}}

{{- with $addresses.resp -}}
{{- if kindIs "map" $config.resp -}}
{{- include "tollgate.own" (list $config "resp" "address" .) -}}
{{- else -}}
{{- $_ := set $config "resp" . -}}
{{- end -}}
{{- end -}}
{{- with $addresses.rls -}}
{{- $_ := set $config "rls" (set (kindIs "map" $config.rls | ternary $config.rls dict) "address" .) -}}
{{- include "tollgate.own" (list $config "rls" "config" "/etc/tollgate/rls") -}}
{{- end -}}
{{- toYaml $config -}}
{{- end }}

{{/* One line for each value of `config` that the chart replaces. Rejecting them would block existing releases. */}}
{{- define "tollgate.warnings" -}}
{{- $used := set (include "tollgate.config" . | fromYaml) "data" "/data/node" -}}
{{- $replaced := list -}}
{{- range $key, $value := pick .Values.config "data" "http" "resp" "rls" "cluster" "secrets" "tls" -}}
{{- $own := get $used $key -}}
{{- if and (kindIs "map" $value) (kindIs "map" $own) -}}
{{- range $field, $given := $value -}}
{{- if ne (toJson $given) (get $own $field | toJson) }}{{ $replaced = append $replaced (printf "%s.%s" $key $field) }}{{ end -}}
{{- end -}}
{{- else if $value -}}
{{- if kindIs "map" $own }}{{ $own = $own.address }}{{ end -}}
{{- if ne (toJson $value) (toJson $own) }}{{ $replaced = append $replaced $key }}{{ end -}}
{{- end -}}
{{- end -}}
{{- range $replaced }}
# WARNING: the chart replaces config.{{ . }}. Remove it; values.yaml lists the chart's own settings.
{{- end -}}
{{- end }}

{{/* The ConfigMap is named after its content, so a pod always reads the file of its own revision. */}}
{{- define "tollgate.configName" -}}
{{ include "tollgate.name" . }}-config-{{ include "tollgate.config" . | sha256sum | trunc 10 }}
{{- end }}

{{/* rls.rules as the data of a ConfigMap. */}}
{{- define "tollgate.ruleFiles" -}}
{{- $files := dict -}}
{{- range $name, $rules := (.Values.rls).rules -}}
{{- $_ := set $files (printf "%s.yaml" $name) (kindIs "string" $rules | ternary $rules (toYaml $rules)) -}}
{{- end -}}
{{- toYaml $files -}}
{{- end }}
