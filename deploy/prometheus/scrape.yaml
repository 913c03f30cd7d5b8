# A complete Prometheus configuration for one three-node cluster:
#
#   prometheus --config.file=deploy/prometheus/scrape.yaml
#
# Paths are relative to this file.
global:
  # The rules assume a 5 s interval. Usage spike detection needs 10 s or less.
  scrape_interval: 5s
  scrape_timeout: 4s
  evaluation_interval: 5s

rule_files:
  - rules.yaml

scrape_configs:
  # Use one job per cluster. The rules expect job names that start with tollgate.
  - job_name: tollgate
    # The defaults apply: /metrics over HTTP. A node on a network address requires a token with the scope `read`.
    # authorization: {credentials_file: /etc/prometheus/tollgate.token}
    static_configs:
      # The nodes' HTTP addresses (`--http`), not their peer addresses. These match deploy/local/up.
      - targets:
          - 127.0.0.1:8081
          - 127.0.0.1:8082
          - 127.0.0.1:8083
    # If the set of nodes changes, replace static_configs with target files, which Prometheus reloads automatically.
    # Example file: [{"targets": ["10.0.0.1:8080", "10.0.0.2:8080", "10.0.0.3:8080"]}].
    # file_sd_configs:
    #   - files: [/etc/prometheus/tollgate/*.json]

# Without an Alertmanager, Prometheus shows alerts but sends no notifications.
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: [127.0.0.1:9093]
