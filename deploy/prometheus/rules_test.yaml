# promtool test rules deploy/prometheus/rules_test.yaml
#
# The job tollgate-at is exactly at the threshold and must not fire. The job tollgate-above exceeds it.
rule_files:
  - rules.yaml

# Matches the interval of the usage spike rules, which count evaluations.
evaluation_interval: 10s

tests:
  - name: 5.5 % of failed requests fire after 30 s, 5 % does not
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate-at"}', values: '1x60'}
      - {series: 'tollgate_endpoint_requests_total{job="tollgate-at",instance="1",endpoint="a",outcome="allowed"}', values: '0+190x60'}
      - {series: 'tollgate_endpoint_requests_total{job="tollgate-at",instance="1",endpoint="a",outcome="failed"}', values: '0+10x60'}
      - {series: 'tollgate_endpoint_requests_total{job="tollgate-above",instance="1",endpoint="a",outcome="allowed"}', values: '0+180x60'}
      - {series: 'tollgate_endpoint_requests_total{job="tollgate-above",instance="2",endpoint="a",outcome="denied"}', values: '0+9x60'}
      - {series: 'tollgate_endpoint_requests_total{job="tollgate-above",instance="2",endpoint="b",outcome="failed"}', values: '0+6x60'}
      - {series: 'tollgate_endpoint_requests_total{job="tollgate-above",instance="1",endpoint="a",outcome="failed"}', values: '0+5x60'}
    promql_expr_test:
      - {eval_time: 0s, expr: ALERTS, exp_samples: []}
      - eval_time: 30s
        expr: count by (alertname, alertstate, job) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateErrorRate", alertstate="pending", job="tollgate-above"}', value: 1}]
      - eval_time: 40s
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - labels: >-
              ALERTS{alertname="TollgateErrorRate", alertstate="firing", job="tollgate-above", rule="error_rate", severity="error",
              signal="error_rate"}
            value: 1
    alert_rule_test:
      - eval_time: 40s
        alertname: TollgateErrorRate
        exp_alerts:
          - exp_labels: {job: tollgate-above, rule: error_rate, severity: error, signal: error_rate}
            exp_annotations:
              runbook_url: docs/operations/runbook.md#error_rate
              summary: 5.5% of requests to tollgate-above get no decision
              description: >-
                Nodes returned errors instead of decisions. Each client must choose whether to allow these requests.
              action: >-
                Group `tollgate_requests_total` by `outcome`. For `overloaded` or `no_room`, add nodes or reduce the
                load. For `unavailable`, find the leaderless shards with `tollgate cluster`.

  - name: a 99th percentile of more than 500 ms fires after 30 s, one of 500 ms does not, and none without requests
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate-at"}', values: '1x60'}
      - {series: 'tollgate_decision_seconds_bucket{job="tollgate-at",instance="1",le="0.25"}', values: '0x60'}
      - {series: 'tollgate_decision_seconds_bucket{job="tollgate-at",instance="1",le="0.5"}', values: '0+500x60'}
      - {series: 'tollgate_decision_seconds_bucket{job="tollgate-at",instance="1",le="1"}', values: '0+500x60'}
      - {series: 'tollgate_decision_seconds_bucket{job="tollgate-at",instance="1",le="+Inf"}', values: '0+505x60'}
      - {series: 'tollgate_decision_seconds_bucket{job="tollgate-above",instance="1",le="0.5"}', values: '0+989x60'}
      - {series: 'tollgate_decision_seconds_bucket{job="tollgate-above",instance="1",le="1"}', values: '0+1000x60'}
      - {series: 'tollgate_decision_seconds_bucket{job="tollgate-above",instance="1",le="+Inf"}', values: '0+1000x60'}
      - {series: 'tollgate_decision_seconds_bucket{job="tollgate-idle",instance="1",le="0.5"}', values: '0x60'}
      - {series: 'tollgate_decision_seconds_bucket{job="tollgate-idle",instance="1",le="+Inf"}', values: '0x60'}
    promql_expr_test:
      - eval_time: 30s
        expr: count by (alertname, alertstate, job) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateResponseTime", alertstate="pending", job="tollgate-above"}', value: 1}]
      - eval_time: 40s
        expr: count by (alertname, alertstate, job) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateResponseTime", alertstate="firing", job="tollgate-above"}', value: 1}]

  - name: a queue that is more than 80 % full fires after 10 s, one that is 80 % full or has no limit does not
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate-at"}', values: '1x60'}
      - {series: 'tollgate_queue_length{job="tollgate-at",instance="1"}', values: '800x60'}
      - {series: 'tollgate_queue_limit{job="tollgate-at",instance="1"}', values: '1000x60'}
      - {series: 'tollgate_queue_length{job="tollgate-above",instance="1"}', values: '801x60'}
      - {series: 'tollgate_queue_limit{job="tollgate-above",instance="1"}', values: '1000x60'}
      - {series: 'tollgate_queue_length{job="tollgate-above",instance="2"}', values: '0x60'}
      - {series: 'tollgate_queue_limit{job="tollgate-above",instance="2"}', values: '0x60'}
    promql_expr_test:
      - eval_time: 0s
        expr: count by (alertname, alertstate, job) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateQueueFull", alertstate="pending", job="tollgate-above"}', value: 1}]
      - eval_time: 10s
        expr: count by (alertname, alertstate, job) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateQueueFull", alertstate="firing", job="tollgate-above"}', value: 1}]

  - name: over 10 % of failed batch items fire after 30 s, and throttled items do not count
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate-at"}', values: '1x60'}
      - {series: 'tollgate_batch_items_total{job="tollgate-at",instance="1",outcome="succeeded"}', values: '0+90x60'}
      - {series: 'tollgate_batch_items_total{job="tollgate-at",instance="1",outcome="failed"}', values: '0+10x60'}
      - {series: 'tollgate_batch_items_total{job="tollgate-at",instance="1",outcome="throttled"}', values: '0+50x60'}
      - {series: 'tollgate_batch_items_total{job="tollgate-above",instance="1",outcome="succeeded"}', values: '0+89x60'}
      - {series: 'tollgate_batch_items_total{job="tollgate-above",instance="1",outcome="failed"}', values: '0+11x60'}
      - {series: 'tollgate_batch_items_total{job="tollgate-above",instance="1",outcome="throttled"}', values: '0+50x60'}
    promql_expr_test:
      - eval_time: 30s
        expr: count by (alertname, alertstate, job) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateBatchFailures", alertstate="pending", job="tollgate-above"}', value: 1}]
      - eval_time: 40s
        expr: count by (alertname, alertstate, job) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateBatchFailures", alertstate="firing", job="tollgate-above"}', value: 1}]

  - name: any circuit that opens fires, more than three a minute are critical, and both are over two minutes later
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate-at"}', values: '1x60'}
      - {series: 'tollgate_breaker_trips_total{job="tollgate-none",instance="1"}', values: '7x60'}
      - {series: 'tollgate_breaker_trips_total{job="tollgate-at",instance="1"}', values: '0x11 2x48'}
      - {series: 'tollgate_breaker_trips_total{job="tollgate-at",instance="2"}', values: '0x11 1x48'}
      - {series: 'tollgate_breaker_trips_total{job="tollgate-above",instance="1"}', values: '0x11 1x48'}
      - {series: 'tollgate_breaker_trips_total{job="tollgate-above",instance="2"}', values: '0x11 3x48'}
    promql_expr_test:
      - {eval_time: 50s, expr: ALERTS, exp_samples: []}
      - eval_time: 60s
        expr: ALERTS
        exp_samples: &tripped
          - labels: >-
              ALERTS{alertname="TollgateCircuitOpen", alertstate="firing", job="tollgate-at", rule="circuit_open", severity="error",
              signal="circuit_trips"}
            value: 1
          - labels: >-
              ALERTS{alertname="TollgateCircuitOpen", alertstate="firing", job="tollgate-above", rule="circuit_open", severity="error",
              signal="circuit_trips"}
            value: 1
          - labels: >-
              ALERTS{alertname="TollgateCircuitTrips", alertstate="firing", job="tollgate-above", rule="circuit_trips",
              severity="critical", signal="circuit_trips"}
            value: 1
      - {eval_time: 170s, expr: ALERTS, exp_samples: *tripped}
      - {eval_time: 190s, expr: ALERTS, exp_samples: []}

  - name: a circuit is one alert until it closes
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x140'}
      - {series: 'tollgate_breaker_trips_total{job="tollgate",instance="1"}', values: '0x11 1x128'}
      - {series: 'tollgate_breaker_state{job="tollgate",instance="1"}', values: '0x11 2x60 1x30 0x36'}
    promql_expr_test:
      - {eval_time: 500s, expr: count(ALERTS), exp_samples: [{labels: '{}', value: 1}]}
      - {eval_time: 600s, expr: ALERTS, exp_samples: []}

  - name: a Redis that takes more than 100 ms fires after 30 s, one that takes 100 ms does not
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate-at"}', values: '1x60'}
      - {series: 'tollgate_redis_latency_seconds{job="tollgate-at",instance="1"}', values: '0.1x60'}
      - {series: 'tollgate_redis_latency_seconds{job="tollgate-above",instance="1"}', values: '0.003x60'}
      - {series: 'tollgate_redis_latency_seconds{job="tollgate-above",instance="2"}', values: '0.1005x60'}
    promql_expr_test:
      - eval_time: 20s
        expr: count by (alertname, alertstate, job) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateRedisLatency", alertstate="pending", job="tollgate-above"}', value: 1}]
      - eval_time: 30s
        expr: count by (alertname, alertstate, job) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateRedisLatency", alertstate="firing", job="tollgate-above"}', value: 1}]

  - name: a Redis that is away fires after 5 and 15 minutes, whether it was ever reached or not, and a Redis that is not there never does
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x400'}
      - {series: 'tollgate_redis_available{job="tollgate",instance="without"}', values: '0x400'}
      - {series: 'tollgate_redis_failures_total{job="tollgate",instance="without"}', values: '0x400'}
      - {series: 'tollgate_redis_available{job="tollgate",instance="lost"}', values: '1x11 0x228 1x160'}
      - {series: 'tollgate_redis_failures_total{job="tollgate",instance="lost"}', values: '0x400'}
      - {series: 'tollgate_redis_available{job="tollgate",instance="never"}', values: '0x48 1x352'}
      - {series: 'tollgate_redis_failures_total{job="tollgate",instance="never"}', values: '1+1x48 49x352'}
    promql_expr_test:
      - eval_time: 4m
        expr: count by (alertname, alertstate, instance) (ALERTS)
        exp_samples:
          - {labels: '{alertname="TollgateRedisUnavailable", alertstate="pending", instance="lost"}', value: 1}
          - {labels: '{alertname="TollgateRedisUnavailable", alertstate="pending", instance="never"}', value: 1}
          - {labels: '{alertname="TollgateRedisUnavailableLong", alertstate="pending", instance="lost"}', value: 1}
          - {labels: '{alertname="TollgateRedisUnavailableLong", alertstate="pending", instance="never"}', value: 1}
      - {eval_time: 5m50s, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 6m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - labels: >-
              ALERTS{alertname="TollgateRedisUnavailable", alertstate="firing", instance="lost", job="tollgate",
              rule="redis_unavailable", severity="warning", signal="redis_unavailable"}
            value: 1
      - {eval_time: 15m50s, expr: 'ALERTS{severity="critical", alertstate="firing"}', exp_samples: []}
      - eval_time: 16m
        expr: ALERTS{alertstate="firing", severity="critical"}
        exp_samples:
          - labels: >-
              ALERTS{alertname="TollgateRedisUnavailableLong", alertstate="firing", instance="lost", job="tollgate",
              rule="redis_unavailable_long", severity="critical", signal="redis_unavailable"}
            value: 1
      - {eval_time: 20m50s, expr: 'count(ALERTS{alertstate="firing"})', exp_samples: [{labels: '{}', value: 2}]}
      - {eval_time: 21m10s, expr: ALERTS, exp_samples: []}

  - name: more than 100 denials of a tier or an endpoint in a minute fire, 100 do not
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x60'}
      - {series: 'tollgate_breaches_total{job="tollgate",instance="1",tier="free"}', values: '0x23 60x36'}
      - {series: 'tollgate_breaches_total{job="tollgate",instance="2",tier="free"}', values: '0x23 40x36'}
      - {series: 'tollgate_breaches_total{job="tollgate",instance="1",tier="pro"}', values: '0x23 60x36'}
      - {series: 'tollgate_breaches_total{job="tollgate",instance="2",tier="pro"}', values: '0x23 41x36'}
      - {series: 'tollgate_endpoint_requests_total{job="tollgate",instance="1",endpoint="a",outcome="denied"}', values: '0x23 100x36'}
      - {series: 'tollgate_endpoint_requests_total{job="tollgate",instance="1",endpoint="b",outcome="denied"}', values: '0x23 51x36'}
      - {series: 'tollgate_endpoint_requests_total{job="tollgate",instance="2",endpoint="b",outcome="denied"}', values: '0x23 50x36'}
      - {series: 'tollgate_endpoint_requests_total{job="tollgate",instance="1",endpoint="c",outcome="allowed"}', values: '0x23 500x36'}
    promql_expr_test:
      - {eval_time: 110s, expr: ALERTS, exp_samples: []}
      - eval_time: 120s
        expr: ALERTS
        exp_samples:
          - labels: >-
              ALERTS{alertname="TollgateBreaches", alertstate="firing", job="tollgate", rule="breaches", severity="warning",
              signal="breaches", tier="pro"}
            value: 1
          - labels: >-
              ALERTS{alertname="TollgateExcessiveUse", alertstate="firing", endpoint="b", job="tollgate", rule="excessive_use",
              severity="warning", signal="key_denials"}
            value: 1

  - name: decisions without a group fire in the sixth second of a minute, and are over when a minute had none
    interval: 1s
    input_series:
      - {series: 'up{job="tollgate-at"}', values: '1x600'}
      - {series: 'tollgate_degraded_total{job="tollgate-none",instance="1"}', values: '9x600'}
      # Five seconds in each minute, on each of two nodes.
      - {series: 'tollgate_degraded_total{job="tollgate-at",instance="1"}', values: '0x60 0+1x5 5x540'}
      - {series: 'tollgate_degraded_total{job="tollgate-at",instance="2"}', values: '0x60 0+7x5 35x540'}
      # Six, and then one in each half minute until 180 s.
      - {series: 'tollgate_degraded_total{job="tollgate-above",instance="1"}', values: '0x60 0+1x6 6x22 7x29 8x29 9x29 10x420'}
      - {series: 'tollgate_degraded_total{job="tollgate-above",instance="2"}', values: '0x600'}
    promql_expr_test:
      - {eval_time: 60s, expr: ALERTS, exp_samples: []}
      - eval_time: 70s
        expr: ALERTS
        exp_samples: &degraded
          - labels: >-
              ALERTS{alertname="TollgateDegraded", alertstate="firing", job="tollgate-above", rule="limiter_failing",
              severity="critical", signal="degraded"}
            value: 1
      - eval_time: 150s
        expr: job:tollgate_degraded_seconds:1m{job="tollgate-above"} <= bool 5
        exp_samples: [{labels: '{job="tollgate-above"}', value: 1}]
      - {eval_time: 290s, expr: ALERTS, exp_samples: *degraded}
      - {eval_time: 320s, expr: ALERTS, exp_samples: []}

  - name: with a scrape every five seconds, a second scrape that shows decisions without a group fires
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate-at"}', values: '1x60'}
      - {series: 'tollgate_degraded_total{job="tollgate-at",instance="1"}', values: '0x12 8x47'}
      - {series: 'tollgate_degraded_total{job="tollgate-above",instance="1"}', values: '0x12 1 2x46'}
    promql_expr_test:
      - eval_time: 80s
        expr: count by (alertname, job) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateDegraded", job="tollgate-above"}', value: 1}]

  - name: shards that no node knows a leader of fire after 5 s, and one that another node knows the leader of does not
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x60'}
      - {series: 'tollgate_shards_leaderless{job="tollgate-known",instance="1"}', values: '4x60'}
      - {series: 'tollgate_shards_leaderless{job="tollgate-known",instance="2"}', values: '0x60'}
      - {series: 'tollgate_shards_leaderless{job="tollgate-brief",instance="1"}', values: '0 0 4 0x57'}
      - {series: 'tollgate_shards_leaderless{job="tollgate-none",instance="1"}', values: '4x60'}
      - {series: 'tollgate_shards_leaderless{job="tollgate-none",instance="2"}', values: '1x60'}
    promql_expr_test:
      - eval_time: 0s
        expr: count by (alertstate, job) (ALERTS)
        exp_samples: [{labels: '{alertstate="pending", job="tollgate-none"}', value: 1}]
      - eval_time: 20s
        expr: ALERTS
        exp_samples:
          - labels: >-
              ALERTS{alertname="TollgateShardWithoutLeader", alertstate="firing", job="tollgate-none", rule="limiter_failing",
              severity="critical", signal="leaderless"}
            value: 1

  - name: a disk that takes no writes fires at once
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x60'}
      - {series: 'tollgate_store_healthy{job="tollgate",instance="1"}', values: '1x60'}
      - {series: 'tollgate_store_healthy{job="tollgate",instance="2"}', values: '1x1 0x58'}
    promql_expr_test:
      - {eval_time: 0s, expr: ALERTS, exp_samples: []}
      - eval_time: 10s
        expr: ALERTS
        exp_samples:
          - labels: >-
              ALERTS{alertname="TollgateDiskFailed", alertstate="firing", instance="2", job="tollgate", rule="limiter_failing",
              severity="critical", signal="disk_failed"}
            value: 1

  - name: a node without room for buckets fires at once
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x4'}
      - {series: 'tollgate_no_room{job="tollgate",instance="2"}', values: '0 1x3'}
    promql_expr_test:
      - {eval_time: 0s, expr: ALERTS, exp_samples: []}
      - eval_time: 10s
        expr: ALERTS
        exp_samples:
          - labels: >-
              ALERTS{alertname="TollgateNoRoom", alertstate="firing", instance="2", job="tollgate", rule="no_room",
              severity="critical", signal="no_room"}
            value: 1

  - name: a disk that is more than 90 % full fires, and is over a minute after it is 85 % full
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x60'}
      - {series: 'tollgate_disk_fill_ratio{job="tollgate",instance="at"}', values: '0.9x60'}
      - {series: 'tollgate_disk_fill_ratio{job="tollgate",instance="above"}', values: '0.86x1 0.91x5 0.86x29 0.85x24'}
    promql_expr_test:
      - {eval_time: 0s, expr: ALERTS, exp_samples: []}
      - eval_time: 10s
        expr: ALERTS
        exp_samples: &full
          - labels: >-
              ALERTS{alertname="TollgateDiskFull", alertstate="firing", instance="above", job="tollgate", rule="limiter_failing",
              severity="critical", signal="disk_full"}
            value: 1
      - {eval_time: 180s, expr: ALERTS, exp_samples: *full}
      - {eval_time: 240s, expr: ALERTS, exp_samples: *full}
      - {eval_time: 270s, expr: ALERTS, exp_samples: []}

  - name: a node that Prometheus does not reach fires after 30 s
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate",instance="1"}', values: '1x60'}
      - {series: 'up{job="tollgate",instance="2"}', values: '0x60'}
      - {series: 'up{job="another",instance="3"}', values: '0x60'}
    promql_expr_test:
      - eval_time: 0s
        expr: count by (alertname, alertstate, instance) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateNodeDown", alertstate="pending", instance="2"}', value: 1}]
      - eval_time: 30s
        expr: ALERTS
        exp_samples:
          - labels: >-
              ALERTS{alertname="TollgateNodeDown", alertstate="firing", instance="2", job="tollgate", rule="node_down",
              severity="critical", signal="node_down"}
            value: 1

  - name: nodes that the leader of group 0 does not hear fire after 30 s, and those that only another does not hear do not
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x60'}
      - {series: 'tollgate_nodes{job="tollgate-at",instance="1"}', values: '3x60'}
      - {series: 'tollgate_nodes_alive{job="tollgate-at",instance="1"}', values: '3x60'}
      - {series: 'tollgate_raft_leader{job="tollgate-at",instance="1"}', values: '1x60'}
      - {series: 'tollgate_nodes{job="tollgate-at",instance="2"}', values: '3x60'}
      - {series: 'tollgate_nodes_alive{job="tollgate-at",instance="2"}', values: '1x60'}
      - {series: 'tollgate_raft_leader{job="tollgate-at",instance="2"}', values: '0x60'}
      - {series: 'tollgate_nodes{job="tollgate-above",instance="1"}', values: '3x60'}
      - {series: 'tollgate_nodes_alive{job="tollgate-above",instance="1"}', values: '2x60'}
      - {series: 'tollgate_raft_leader{job="tollgate-above",instance="1"}', values: '1x60'}
    promql_expr_test:
      - eval_time: 0s
        expr: count by (alertname, alertstate, job) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateNodeUnheard", alertstate="pending", job="tollgate-above"}', value: 1}]
      - eval_time: 30s
        expr: ALERTS
        exp_samples:
          - labels: >-
              ALERTS{alertname="TollgateNodeUnheard", alertstate="firing", job="tollgate-above", rule="node_down",
              severity="critical", signal="node_down"}
            value: 1

  - name: a reduced mode warns, and emergency is critical
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x60'}
      - {series: 'tollgate_mode{job="tollgate-normal",instance="1"}', values: '0x60'}
      - {series: 'tollgate_mode{job="tollgate-reduced",instance="1"}', values: '0x60'}
      - {series: 'tollgate_mode{job="tollgate-reduced",instance="2"}', values: '1x60'}
      - {series: 'tollgate_mode{job="tollgate-emergency",instance="1"}', values: '2x60'}
      - {series: 'tollgate_mode{job="tollgate-emergency",instance="2"}', values: '0x60'}
    promql_expr_test:
      - eval_time: 10s
        expr: ALERTS
        exp_samples:
          - labels: >-
              ALERTS{alertname="TollgateModeChange", alertstate="firing", job="tollgate-reduced", rule="mode_change",
              severity="warning", signal="mode"}
            value: 1
          - labels: >-
              ALERTS{alertname="TollgateModeChange", alertstate="firing", job="tollgate-emergency", rule="mode_change",
              severity="warning", signal="mode"}
            value: 1
          - labels: >-
              ALERTS{alertname="TollgateModeEmergency", alertstate="firing", job="tollgate-emergency", rule="mode_emergency",
              severity="critical", signal="mode"}
            value: 1
    alert_rule_test:
      - eval_time: 10s
        alertname: TollgateModeChange
        exp_alerts:
          - exp_labels: {job: tollgate-reduced, rule: mode_change, severity: warning, signal: mode}
            exp_annotations:
              runbook_url: docs/operations/runbook.md#mode
              summary: tollgate-reduced is in reduced mode
              description: >-
                The cluster has lowered its adaptive limits because of failing upstreams or an operator's override.
              action: See `GET /v1/mode` for the cause. The mode recovers automatically, or when the override expires.
          - exp_labels: {job: tollgate-emergency, rule: mode_change, severity: warning, signal: mode}
            exp_annotations:
              runbook_url: docs/operations/runbook.md#mode
              summary: tollgate-emergency is in emergency mode
              description: >-
                The cluster has lowered its adaptive limits because of failing upstreams or an operator's override.
              action: See `GET /v1/mode` for the cause. The mode recovers automatically, or when the override expires.

  - name: a provider that is slow at any node fires, until a minute after
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x60'}
      - {series: 'tollgate_llm_slow{job="tollgate",instance="1",provider="openai",model="gpt"}', values: '0x6 1x12 0x60'}
      - {series: 'tollgate_llm_slow{job="tollgate",instance="2",provider="openai",model="gpt"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 60s, alertname: TollgateProviderSlow, exp_alerts: []}
      - eval_time: 90s
        alertname: TollgateProviderSlow
        exp_alerts:
          - exp_labels:
              {job: tollgate, rule: provider_slow, severity: warning, signal: provider_slow, provider: openai, model: gpt}
            exp_annotations:
              runbook_url: docs/operations/runbook.md#provider_slow
              summary: Model gpt of LLM provider openai is slow
              description: Calls from tollgate to this model take much longer than usual.
              action: Check `tollgate stats --llm` and the provider's status page. Consider routing to another provider.
      - {eval_time: 200s, alertname: TollgateProviderSlow, exp_alerts: []}

  - name: a queue that is stuck, fails or has no workers fires, until a minute after
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x200'}
      - {series: 'tollgate_jobs_stuck_seconds{job="tollgate",instance="1",queue="mail"}', values: '0+5x70 0x130'}
      - {series: 'tollgate_jobs_failed_total{job="tollgate",instance="1",queue="mail"}', values: '0x6 0+2x12 24x180'}
      - {series: 'tollgate_jobs_workers_away{job="tollgate",instance="1",queue="mail"}', values: '0x6 1x20 0x170'}
    alert_rule_test:
      - {eval_time: 300s, alertname: TollgateQueueStuck, exp_alerts: []}
      - eval_time: 310s
        alertname: TollgateQueueStuck
        exp_alerts:
          - exp_labels: {job: tollgate, rule: queue_stuck, severity: error, signal: queue_stuck, queue: mail}
            exp_annotations:
              runbook_url: docs/operations/runbook.md#queue_stuck
              summary: Job queue mail in tollgate is stuck
              description: The queue has runnable messages but has run none for over five minutes.
              action: >-
                List the workers with `tollgate workers mail`. `GET /v1/workers/{id}/logs` shows whether a limit or a
                failing provider blocks them.
      - {eval_time: 500s, alertname: TollgateQueueStuck, exp_alerts: []}
      - {eval_time: 30s, alertname: TollgateDeadLetters, exp_alerts: []}
      - eval_time: 90s
        alertname: TollgateDeadLetters
        exp_alerts:
          - exp_labels: {job: tollgate, rule: dead_letters, severity: warning, signal: dead_letters, queue: mail}
            exp_annotations:
              runbook_url: docs/operations/runbook.md#dead_letters
              summary: Messages in job queue mail of tollgate are failing
              description: Over ten messages per minute fail their final attempt.
              action: >-
                Read the errors in `GET /v1/queues/mail/dead`. Fix the cause, then retry the messages with `POST
                /v1/queues/mail/dead/redrive`.
      - {eval_time: 400s, alertname: TollgateDeadLetters, exp_alerts: []}
      - {eval_time: 80s, alertname: TollgateWorkersAway, exp_alerts: []}
      - eval_time: 100s
        alertname: TollgateWorkersAway
        exp_alerts:
          - exp_labels: {job: tollgate, rule: workers_away, severity: error, signal: workers_away, queue: mail}
            exp_annotations:
              runbook_url: docs/operations/runbook.md#workers_away
              summary: Job queue mail in tollgate has no workers
              description: The queue has pending messages but no live workers.
              action: Check or change the number of workers with `tollgate workers mail`.
      - {eval_time: 400s, alertname: TollgateWorkersAway, exp_alerts: []}

  - name: a queue that account trouble has paused fires, until a minute after
    interval: 5s
    input_series:
      - {series: 'tollgate_jobs_paused{job="tollgate",instance="1",queue="mail"}', values: '0x6 1x6 0x30'}
    alert_rule_test:
      - {eval_time: 30s, alertname: TollgateQueuePaused, exp_alerts: []}
      - eval_time: 100s
        alertname: TollgateQueuePaused
        exp_alerts:
          - exp_labels: {job: tollgate, rule: queue_paused, severity: error, signal: queue_paused, queue: mail}
            exp_annotations:
              runbook_url: docs/operations/runbook.md#queue_paused
              summary: Job queue mail in tollgate is paused
              description: Messages wait for a provider's account, key or configuration.
              action: Read `pause_reason` in `GET /v1/queues/mail`, and fix the cause.
      - {eval_time: 200s, alertname: TollgateQueuePaused, exp_alerts: []}

  - name: a problem of a provider's account fires with its cause
    interval: 5s
    input_series:
      - {series: 'tollgate_llm_account_problem{job="tollgate",instance="1",provider="openai",cause="no_credit"}', values: '1x6 stale'}
    alert_rule_test:
      - eval_time: 30s
        alertname: TollgateProviderAccount
        exp_alerts:
          - exp_labels: {job: tollgate, rule: provider_account, severity: error, signal: provider_account, provider: openai, cause: no_credit}
            exp_annotations:
              runbook_url: docs/operations/runbook.md#provider_account
              summary: 'LLM provider openai fails calls: no_credit'
              description: The provider's key or account does not work. A fallback may be serving the calls.
              action: Replace the key, add credit or raise the spend limit at the provider.
      - {eval_time: 120s, alertname: TollgateProviderAccount, exp_alerts: []}

  - name: a rejected proxy fires, and a rejected Redis client does not
    interval: 5s
    input_series:
      - series: 'tollgate_protocol_errors_total{job="tollgate",instance="1",protocol="rls",reason="unauthorized"}'
        values: '0x6 1x50'
      - series: 'tollgate_protocol_errors_total{job="tollgate",instance="1",protocol="resp",reason="unauthorized"}'
        values: '0+1x56'
    alert_rule_test:
      - {eval_time: 30s, alertname: TollgateProxyRejected, exp_alerts: []}
      - eval_time: 60s
        alertname: TollgateProxyRejected
        exp_alerts:
          - exp_labels: {job: tollgate, rule: proxy_rejected, severity: error, signal: proxy_rejected}
            exp_annotations:
              runbook_url: docs/operations/runbook.md#proxy_rejected
              summary: A proxy is not authorized to call tollgate
              description: The proxy either rejects its visitors or admits them without a limit.
              action: Give the proxy a valid token with the `acquire` scope.
      - {eval_time: 240s, alertname: TollgateProxyRejected, exp_alerts: []}

  - name: the first rejected commands fire, later ones fire again, and a few of an unauthorized client do not
    interval: 5s
    input_series:
      - series: 'tollgate_rejected_commands_total{job="tollgate",instance="1",command="ZADD",reason="unsupported",client="10.0.0.7"}'
        values: '_x7 5x53 6x20'
      - series: 'tollgate_rejected_commands_total{job="tollgate",instance="1",reason="unsupported",client="other"}'
        values: '0x80'
      - series: 'tollgate_rejected_commands_total{job="tollgate",instance="1",command="GET",reason="unauthorized",client="10.0.0.8"}'
        values: '1+1x8 9x71'
    alert_rule_test:
      - {eval_time: 30s, alertname: TollgateCommandRejected, exp_alerts: []}
      - eval_time: 60s
        alertname: TollgateCommandRejected
        exp_alerts: &rejected_command
          - exp_labels:
              {job: tollgate, rule: command_rejected, severity: error, signal: command_rejected, command: ZADD, reason: unsupported, client: 10.0.0.7}
            exp_annotations:
              runbook_url: docs/operations/runbook.md#command_rejected
              summary: tollgate rejects ZADD from the Redis client 10.0.0.7
              description: Many rate limit libraries ignore the error, and admit every request.
              action: Run `tollgate doctor`, which names the cause and its remedy.
      - {eval_time: 240s, alertname: TollgateCommandRejected, exp_alerts: []}
      - {eval_time: 360s, alertname: TollgateCommandRejected, exp_alerts: *rejected_command}

  - name: a wrong setting that needs no token fires from its tenth rejection
    interval: 5s
    input_series:
      - series: 'tollgate_rejected_commands_total{job="tollgate",instance="1",command="CONNECT",reason="tls_on_plain_port",client="10.0.0.8"}'
        values: '1+1x20'
    promql_expr_test:
      - eval_time: 30s
        expr: count(ALERTS{alertname="TollgateCommandRejected"})
        exp_samples: []
      - eval_time: 60s
        expr: count(ALERTS{alertname="TollgateCommandRejected"})
        exp_samples: [{labels: '{}', value: 1}]

  - name: without any data only that nothing is scraped fires, after a minute
    interval: 5s
    input_series: []
    promql_expr_test:
      - eval_time: 50s
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="TollgateNotScraped", alertstate="pending", severity="critical"}', value: 1}
      - eval_time: 10m
        expr: ALERTS
        exp_samples:
          - {labels: 'ALERTS{alertname="TollgateNotScraped", alertstate="firing", severity="critical"}', value: 1}

  - name: of a node that is gone only that it is down fires, whatever its last figures were
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate",instance="1"}', values: '1x23 0x60'}
      - {series: 'tollgate_mode{job="tollgate",instance="1"}', values: '2x23 stale'}
      - {series: 'tollgate_store_healthy{job="tollgate",instance="1"}', values: '0x23 stale'}
      - {series: 'tollgate_shards_leaderless{job="tollgate",instance="1"}', values: '3x23 stale'}
      - {series: 'tollgate_endpoint_requests_total{job="tollgate",instance="1",endpoint="a",outcome="failed"}', values: '0+9x23 stale'}
    promql_expr_test:
      - {eval_time: 100s, expr: 'count(ALERTS{alertstate="firing"})', exp_samples: [{labels: '{}', value: 5}]}
      - eval_time: 5m
        expr: count by (alertname, alertstate) (ALERTS)
        exp_samples: [{labels: '{alertname="TollgateNodeDown", alertstate="firing"}', value: 1}]

  - name: a rate far above its last two hours fires, and a single burst, a usual rate or one that is not known for half an hour does not
    interval: 5s
    input_series:
      - {series: 'up{job="tollgate"}', values: '1x720'}
      # 100 a second for 40 minutes. Then three times as much for half a minute,
      - {series: 'tollgate_endpoint_requests_total{job="tollgate",instance="1",endpoint="spike",outcome="allowed"}', values: '0+500x480 241500+1500x5 249500+500x230'}
      # ten times as much for five seconds,
      - {series: 'tollgate_endpoint_requests_total{job="tollgate",instance="1",endpoint="burst",outcome="allowed"}', values: '0+500x480 245000+500x235'}
      # half as much again for five minutes,
      - {series: 'tollgate_endpoint_requests_total{job="tollgate",instance="1",endpoint="more",outcome="allowed"}', values: '0+500x480 240750+750x59 285500+500x175'}
      # a tenth more,
      - {series: 'tollgate_endpoint_requests_total{job="tollgate",instance="1",endpoint="usual",outcome="allowed"}', values: '0+500x480 240550+550x235'}
      # or nothing.
      - {series: 'tollgate_endpoint_requests_total{job="tollgate",instance="1",endpoint="less",outcome="allowed"}', values: '0+500x480 240000x235'}
      # Only 20 minutes of history.
      - {series: 'tollgate_endpoint_requests_total{job="tollgate",instance="1",endpoint="new",outcome="allowed"}', values: '_x239 0+500x240 121500+1500x60 212000+500x160'}
    promql_expr_test:
      - {eval_time: 40m, expr: ALERTS, exp_samples: []}
      - eval_time: 40m40s
        expr: ALERTS
        exp_samples:
          - labels: >-
              ALERTS{alertname="TollgateUsageSpike", alertstate="firing", endpoint="spike", job="tollgate", rule="usage_spike",
              severity="warning", signal="usage_spike"}
            value: 1
      - eval_time: 45m
        expr: count by (endpoint) (ALERTS)
        exp_samples: [{labels: '{endpoint="more"}', value: 1}]
      - eval_time: 58m
        expr: job_endpoint:tollgate_usage_spike:sum > 0
        exp_samples: []

  - name: a backup that is older than 26 hours fires until the next one, and a cluster without any backup does not
    interval: 1m
    input_series:
      - {series: 'up{job="tollgate",instance="1"}', values: '1x1580'}
      - {series: 'tollgate_store_healthy{job="tollgate",instance="1"}', values: '1x1580'}
      - {series: 'tollgate_last_backup_timestamp_seconds{job="tollgate",instance="1"}', values: '_x1549 60x20 94200x10'}
      - {series: 'tollgate_last_backup_timestamp_seconds{job="new",instance="1"}', values: '_x1549 0x30'}
    promql_expr_test:
      - {eval_time: 26h, expr: ALERTS, exp_samples: []}
      - eval_time: 26h5m
        expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="TollgateBackupAge", job="tollgate"}', value: 1}]
      - {eval_time: 26h15m, expr: ALERTS, exp_samples: []}
