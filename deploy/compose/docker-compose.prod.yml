# Three nodes on one host with TLS, tokens, resource limits and restarts. Use it without docker-compose.yml.
#
# `deploy/deploy.sh --prod` creates ./secrets with the first tokens, and rolls out changes one node at a time. To inspect it:
#
#   docker compose -p tollgate-prod -f docker-compose.prod.yml ps

x-mounts:
  - &keys prod-keys:/keys:ro
  # deploy.sh sets NODE_CONFIG to a checked copy, so that a restart never reads an edit in progress.
  - &config ${NODE_CONFIG:-./tollgate.yaml}:/etc/tollgate/tollgate.yaml:ro
  - &rules ../envoy/rules:/etc/tollgate/rls:ro

x-service: &service
  restart: unless-stopped
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 1g
  pids_limit: 1024
  logging:
    driver: json-file
    options: {max-size: 20m, max-file: "5"}

x-node: &node
  <<: *service
  # No `image`: services that build one tag at the same time conflict. The three share all their layers.
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
    args: [SOURCE_COMMIT]
  depends_on:
    keys: {condition: service_completed_successfully}
  # llm.drain_timeout (120 s) for LLM calls in flight, plus 20 s. A node without such calls exits within 10 s.
  stop_grace_period: 140s
  read_only: true
  # No CPU limit: a throttled node misses heartbeats.
  mem_limit: 2g
  ulimits:
    nofile: 16384
  environment:
    TOLLGATE_CONFIG: /etc/tollgate/tollgate.yaml
    TOLLGATE_TLS__CERT_FILE: /keys/tls.crt
    TOLLGATE_TLS__KEY_FILE: /keys/tls.key
    TOLLGATE_LOG__FORMAT: json
    TOLLGATE_REDIS__URL: ${TOLLGATE_REDIS__URL:-}

services:
  tollgate-1:
    <<: *node
    command: [serve, --node, "1"]
    ports:
      - "${BIND_ADDRESS:-0.0.0.0}:8081:8080"
      - "${RESP_BIND_ADDRESS:-127.0.0.1}:6381:6380"
      - "${RLS_BIND_ADDRESS:-127.0.0.1}:8091:8081"
    volumes: ["prod-data-1:/data", *keys, *config, *rules]

  tollgate-2:
    <<: *node
    command: [serve, --node, "2"]
    ports:
      - "${BIND_ADDRESS:-0.0.0.0}:8082:8080"
      - "${RESP_BIND_ADDRESS:-127.0.0.1}:6382:6380"
      - "${RLS_BIND_ADDRESS:-127.0.0.1}:8092:8081"
    volumes: ["prod-data-2:/data", *keys, *config, *rules]

  tollgate-3:
    <<: *node
    command: [serve, --node, "3"]
    ports:
      - "${BIND_ADDRESS:-0.0.0.0}:8083:8080"
      - "${RESP_BIND_ADDRESS:-127.0.0.1}:6383:6380"
      - "${RLS_BIND_ADDRESS:-127.0.0.1}:8093:8081"
    volumes: ["prod-data-3:/data", *keys, *config, *rules]

  # Compose mounts secrets with their host owner, and a node rejects world-readable keys.
  # Every `up` therefore copies them for the nodes' user. Running nodes reload the changed files.
  keys:
    image: busybox:1.37
    network_mode: none
    command:
      - sh
      - -ec
      - |
        umask 077
        cd /run/secrets
        for secret in *; do
          cp $$secret /keys/new
          chown 65532:65532 /keys/new
          mv /keys/new /keys/$$secret
        done
    secrets: [admin.token, cluster.key, master.key, prometheus.token, tls.crt, tls.key]
    volumes: ["prod-keys:/keys"]

  prometheus:
    <<: *service
    image: prom/prometheus:v3.5.0
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    secrets: [ca.crt, prometheus.token]
    volumes:
      - prod-prometheus:/prometheus
      - ./prometheus.prod.yaml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/rules.yaml:/etc/prometheus/rules.yaml:ro

  grafana:
    <<: *service
    image: grafana/grafana:12.1.0
    ports: ["127.0.0.1:3000:3000"]
    secrets: [grafana.password]
    environment:
      GF_SECURITY_ADMIN_PASSWORD__FILE: /run/secrets/grafana.password
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/tollgate.json
    volumes:
      - prod-grafana:/var/lib/grafana
      - ./grafana/datasources.yaml:/etc/grafana/provisioning/datasources/tollgate.yaml:ro
      - ./grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/tollgate.yaml:ro
      - ../grafana/tollgate.json:/etc/grafana/dashboards/tollgate.json:ro

secrets:
  admin.token: {file: ./secrets/admin.token}
  ca.crt: {file: ./secrets/ca.crt}
  cluster.key: {file: ./secrets/cluster.key}
  grafana.password: {file: ./secrets/grafana.password}
  master.key: {file: ./secrets/master.key}
  prometheus.token: {file: ./secrets/prometheus.token}
  tls.crt: {file: ./secrets/tls.crt}
  tls.key: {file: ./secrets/tls.key}

volumes:
  prod-data-1:
  prod-data-2:
  prod-data-3:
  prod-grafana:
  prod-keys:
  prod-prometheus:
