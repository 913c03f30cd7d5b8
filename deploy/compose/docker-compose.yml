# Three nodes with Prometheus and Grafana, for trials: plain HTTP, ports on loopback only.
#
#   docker compose up -d
#   docker compose run --rm -T keys cat /keys/admin.token    # prints the first admin token
#   TOLLGATE_REDIS__URL=redis://redis:6379/0 docker compose --profile redis up -d

x-mounts:
  - &keys keys:/keys:ro
  # deploy.sh sets NODE_CONFIG to a checked copy, so that a restart never reads an edit in progress.
  - &config ${NODE_CONFIG:-./tollgate.yaml}:/etc/tollgate/tollgate.yaml:ro
  - &rules ../envoy/rules:/etc/tollgate/rls:ro

x-node: &node
  # No `image`: services that build one tag at the same time conflict. The three share all their layers.
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
    args: [SOURCE_COMMIT]
  depends_on:
    keys: {condition: service_completed_successfully}
  # llm.drain_timeout (120 s) for LLM calls in flight, plus 20 s. A node without such calls exits within 10 s.
  stop_grace_period: 140s
  environment:
    TOLLGATE_CONFIG: /etc/tollgate/tollgate.yaml
    TOLLGATE_REDIS__URL: ${TOLLGATE_REDIS__URL:-}

services:
  tollgate-1:
    <<: *node
    command: [serve, --node, "1"]
    ports: ["127.0.0.1:8081:8080", "127.0.0.1:6381:6380", "127.0.0.1:8091:8081"]
    volumes: ["data-1:/data", *keys, *config, *rules]

  tollgate-2:
    <<: *node
    command: [serve, --node, "2"]
    ports: ["127.0.0.1:8082:8080", "127.0.0.1:6382:6380", "127.0.0.1:8092:8081"]
    volumes: ["data-2:/data", *keys, *config, *rules]

  tollgate-3:
    <<: *node
    command: [serve, --node, "3"]
    ports: ["127.0.0.1:8083:8080", "127.0.0.1:6383:6380", "127.0.0.1:8093:8081"]
    volumes: ["data-3:/data", *keys, *config, *rules]

  # Generates the keys that the nodes share and the first tokens, once.
  keys:
    image: busybox:1.37
    network_mode: none
    command:
      - sh
      - -ec
      - |
        umask 077
        cd /keys
        random() { od -An -v -N$$1 -tx1 /dev/urandom | tr -d ' \n'; }
        [ -s cluster.key ] || random 32 >cluster.key
        [ -s master.key ] || random 32 >master.key
        [ -s admin.token ] || echo tg_FirstAdmin00_$$(random 16) >admin.token
        chown 65532:65532 cluster.key master.key admin.token
        umask 027
        [ -s prometheus.token ] || echo tg_Prometheus00_$$(random 16) >prometheus.token
        chown 65532:65534 prometheus.token
    volumes: ["keys:/keys"]

  prometheus:
    image: prom/prometheus:v3.5.0
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    depends_on:
      keys: {condition: service_completed_successfully}
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      # Its group can read only prometheus.token.
      - *keys
      - prometheus:/prometheus
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/rules.yaml:/etc/prometheus/rules.yaml:ro

  grafana:
    image: grafana/grafana:12.1.0
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/tollgate.json
    volumes:
      - ./grafana/datasources.yaml:/etc/grafana/provisioning/datasources/tollgate.yaml:ro
      - ./grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/tollgate.yaml:ro
      - ../grafana/tollgate.json:/etc/grafana/dashboards/tollgate.json:ro

  # Only needed to share counters with legacy Redis rate limiters.
  redis:
    image: redis:7.2-alpine
    profiles: [redis]
    ports: ["127.0.0.1:6379:6379"]

volumes:
  data-1:
  data-2:
  data-3:
  keys:
  prometheus:
