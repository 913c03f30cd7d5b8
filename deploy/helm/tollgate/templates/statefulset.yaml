{{- if include "tollgate.enabled" . }}
{{- $name := include "tollgate.name" . }}
{{- include "tollgate.checks" . }}
{{- $topology := (.Values.topology).source | default "pod" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "tollgate.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tollgate.labels" . | nindent 4 }}
spec:
  replicas: {{ (.Values.recovery).action | empty | ternary .Values.replicas 0 }}
  serviceName: {{ $name }}-peers
  # No pod is ready without a quorum, so they must start together. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels:
      {{- include "tollgate.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "tollgate.selectorLabels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "tollgate.podSettings" . | nindent 6 }}
      # The handover, the drain time, the LLM calls in flight, and the rest of the shutdown.
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds (include "tollgate.llmDrainSeconds" .) 30 }}
      {{- if eq $topology "node" }}
      serviceAccountName: {{ $name }}
      initContainers:
        - name: topology
          image: {{ required "topology.source=node requires topology.image" .Values.topology.image | quote }}
          command: [sh, -c, {{ .Files.Get "files/topology.sh" | toJson }}, topology.sh]
          args: {{ concat (list "/config/tollgate.yaml" "/located/tollgate.yaml" "/account") (include "tollgate.detectedKeys" . | fromJsonArray) | toJson }}
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          {{- include "tollgate.containerSettings" . | nindent 10 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: located-config, mountPath: /located}
            - {name: topology-account, mountPath: /account, readOnly: true}
      {{- end }}
      containers:
        - name: tollgate
          {{- include "tollgate.image" . | nindent 10 }}
          args:
            - serve
            - --config=/etc/tollgate/config/tollgate.yaml
            - --advertise=$(TOLLGATE_CLUSTER__POD_NAME).{{ include "tollgate.podDomain" . }}:9101
            - --nodes={{ include "tollgate.founders" . }}
            {{- if .Values.force }}
            - --force
            {{- end }}
            {{- if hasPrefix "[" (include "tollgate.addresses" . | fromYaml).http }}
            # The image's TOLLGATE_HTTP would override the file.
            - --http=[::]:8080
            {{- end }}
          env:
            - name: TOLLGATE_CLUSTER__POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- include "tollgate.env" . | trim | nindent 12 }}
          ports:
            - {name: api, containerPort: 8080}
            - {name: peer, containerPort: 9101}
            {{- range $protocol, $port := include "tollgate.protocolPorts" . | fromYaml }}
            - {name: {{ $protocol }}, containerPort: {{ $port }}}
            {{- end }}
          # /ready and /health fail without a quorum, and a restart would not restore it.
          livenessProbe:
            tcpSocket: {port: api}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            {{- if dig "tls" "client_ca_file" "" .Values.config }}
            # The kubelet has no client certificate.
            exec:
              command: [tollgate, health, --ready]
            {{- else }}
            httpGet: {path: /ready, port: api, scheme: {{ include "tollgate.scheme" . | upper }}}
            {{- end }}
            # Time to take back leaderships before the next pod stops. A Parallel rollout may ignore minReadySeconds.
            initialDelaySeconds: 10
            periodSeconds: 3
            timeoutSeconds: 3
          lifecycle:
            preStop:
              exec:
                command: [tollgate, drain, --linger, {{ .Values.drainSeconds }}s]
          {{- include "tollgate.containerSettings" . | nindent 10 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: {{ eq $topology "node" | ternary "located-config" "config" }}, mountPath: /etc/tollgate/config, readOnly: true}
            {{- include "tollgate.secretMounts" . | nindent 12 }}
            {{- if (.Values.rls).enabled }}
            - {name: rls, mountPath: /etc/tollgate/rls, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ include "tollgate.configName" . }}}
        {{- include "tollgate.secretVolumes" . | nindent 8 }}
        {{- if eq $topology "node" }}
        - {name: located-config, emptyDir: {}}
        - name: topology-account
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
        {{- end }}
        {{- if (.Values.rls).enabled }}
        - name: rls
          configMap: {name: {{ .Values.rls.existingConfigMap | default (printf "%s-rls" $name) | quote }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels:
                    {{- include "tollgate.selectorLabels" $ | nindent 20 }}
            {{- end }}
        {{- end }}
      topologySpreadConstraints:
        {{- $spread := dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway" }}
        {{- $selector := dict "matchLabels" (include "tollgate.selectorLabels" . | fromYaml) }}
        {{- range .Values.topologySpreadConstraints | default (list $spread) }}
        - {{ set (deepCopy .) "labelSelector" (.labelSelector | default $selector) | toJson }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
{{- end }}
