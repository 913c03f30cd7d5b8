# With `false`, the chart renders nothing. A parent chart can also use it as the `condition` of its dependency.
enabled: true
# Replaces "tollgate" in the names of all objects, for two copies in one release. Never change it afterwards.
nameOverride: ""

image:
  # No image is published: build deploy/docker/Dockerfile and push it to your registry.
  repository: tollgate
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Pod N is node N + 1. New pods join automatically. Run `tollgate cluster prune --keep N` before lowering this.
replicas: 3

cluster:
  # Number of pods that form the cluster at the first installation. Never change it afterwards.
  founders: 3
  # Allows `replicas` below `founders`, after `tollgate cluster prune`. It has no other effect.
  founded: false
  # DNS domain of the Kubernetes cluster.
  domain: cluster.local

# The nodes' configuration file. A change restarts the pods one at a time.
# The chart sets the membership, the ports, the data directory and the key files, and warns about conflicting values.
# It adds the service's names to `hosts`.
config:
  log: {format: json}
  # cluster: {peer: "[::]:9101"}  # all ports accept IPv6 as well as IPv4
  # auth: {anonymous: [acquire]}  # by default, every client needs a token
  # trusted_proxies: [10.0.8.0/24]  # the load balancers in front of the nodes, or of Traefik
  # llm: {drain_timeout: 10m}  # also extends the pods' termination grace period
  # limits:
  #   - {name: search, match: {endpoint: search}, by: [user], rate: 5, per: 1s, burst_limit: 10}

# Starts the pods with --force, which confirms a change that looks like a mistake, such as the removal of every limit or a
# new region. Set it for one upgrade only.
force: false

# A hook that runs `tollgate config check` with the new image, `config` and rules before anything changes.
configCheck:
  # Disable it for an upgrade that also creates a Secret or ConfigMap which the pods use: hooks run first.
  enabled: true
  podAnnotations: {}
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {cpu: "1", memory: 512Mi}

topology:
  # Where a node finds its region and zone, unless `config.cluster` sets them:
  #   pod   its pod's topology.kubernetes.io labels, which Kubernetes 1.35 and later add
  #   node  the labels of its Kubernetes node, on any version; adds an init container and a ClusterRole to get nodes
  #   none  nowhere
  source: pod
  # Image of the init container. It needs curl, sh, sed, grep, head and cut.
  image: curlimages/curl:8.11.1

keys:
  # A Secret with `cluster.key` and `master.key`, each from `openssl rand -hex 32`. Default: one that is generated once.
  # Its `admin.token` and `prometheus.token` become the first tokens; see docs/operations/security.md for their format.
  # Required with `helm template`, Argo CD and kustomize, which would generate new keys every time.
  existingSecret: ""

tls:
  # A Secret with `tls.crt` and `tls.key`, for HTTPS. The ServiceMonitor needs `ca.crt` in it, too.
  # The certificate should name SERVICE.NAMESPACE.svc and *.SERVICE-peers.NAMESPACE.svc.DOMAIN.
  existingSecret: ""

service:
  type: ClusterIP
  port: 8080
  # Without a quorum, no pod is ready and clients get an error. With `true`, clients still reach the pods,
  # which decide according to `on_unavailable`. They then also reach pods that are starting or stopping.
  publishNotReadyAddresses: false
  annotations: {}
  # For dual-stack clusters. Default: the primary address family.
  ipFamilyPolicy: ""
  ipFamilies: []

# The Redis protocol. Like `rls`, it uses the tokens, the certificate and the network policy of the HTTP API.
# `config.resp` and `config.rls` can set their own `auth`, `tls` or `plaintext`.
resp:
  enabled: false
  # Port of the service.
  port: 6380

# Envoy's rate limit service. Its other options belong in `config.rls`.
rls:
  enabled: false
  # Port of the service.
  port: 8081
  # Rule files by name, each as a map or as text: --set-file rls.rules.web=web.yaml. A change restarts no pod.
  rules: {}
  # A ConfigMap with the rule files, instead of `rules`.
  existingConfigMap: ""

persistence:
  # To raise it later, see "Grow the volumes" in docs/operations/deploy.md.
  size: 10Gi
  # Default: the cluster's default class. Commits wait for fsync, so prefer SSDs.
  storageClass: ""

# A CronJob that takes a full backup. The files are encrypted with `master.key`, so keep a copy of that elsewhere.
backup:
  enabled: false
  # The alert `backup_age` expects at least one backup a day.
  schedule: "0 3 * * *"
  # Number of backups to keep.
  keep: 7
  # A Secret whose key `token` has the scope `admin`.
  tokenSecret: ""
  # With HTTPS and a private CA: a Secret with its `ca.crt`.
  caSecret: ""
  # The claim for the files. Default: a new one, which outlives the release. Choose storage that fails separately.
  existingClaim: ""
  size: 20Gi
  storageClass: ""
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 256Mi}

# Stops all pods, and runs a Job on the volume of one. See docs/operations/recovery.md.
recovery:
  # `report` or `recover` for a surviving volume, `restore` for an empty one. Clear it afterwards.
  # A restored cluster is paused until `tollgate cluster resume`.
  action: ""
  # The pod's ordinal. Keep it until the other pods have joined.
  pod: 0
  # For `restore`: the name of a file on the backup claim. Default: the newest backup.
  file: ""

# No CPU limit: a throttled node misses heartbeats.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 2Gi}

# How long a stopping pod keeps serving requests, so that the service has time to stop routing to it.
drainSeconds: 5

networkPolicy:
  # Restricts the peer port to the pods of this release.
  enabled: true
  # NetworkPolicy peers allowed to reach the HTTP API, `resp` and `rls`; include Prometheus. Default: all sources.
  clients: []

# Both need the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  # A Secret whose key `token` has the scope `read`. Default: `prometheus.token` in the Secret of `keys`.
  tokenSecret: ""
prometheusRule:
  # The rules cover all Tollgate clusters that a Prometheus scrapes: enable them in one release.
  enabled: false
  labels: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# For secrets in the configuration, such as TOLLGATE_ALERTS__RECEIVERS__SLACK__URL from a secretKeyRef.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
# Default: prefer different machines and zones.
affinity: {}
# Default: prefer equal numbers of pods in all zones. An omitted `labelSelector` selects this release's pods.
topologySpreadConstraints: []
