# The rules are written for a scrape every 5 s.
global: {scrape_interval: 5s, scrape_timeout: 4s, evaluation_interval: 5s}
rule_files: [rules.yaml]
scrape_configs:
  - job_name: tollgate
    static_configs:
      - targets: ["tollgate-1:8080", "tollgate-2:8080", "tollgate-3:8080"]
    authorization: {credentials_file: /keys/prometheus.token}
