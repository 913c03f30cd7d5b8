# Tollgate's built-in alert rules, as Prometheus rules. Requires Prometheus 2.42 or later.
#
# The nodes evaluate the same rules themselves, from samples taken every second (`alerts` in their configuration). Send
# notifications from only one of the two, or you receive duplicates.
#
# The `rule` and `signal` labels of each alert name its built-in rule and that rule's signal. The threshold, `for`,
# `keep_firing_for` and `severity` are the same. Built-in rules send warnings and errors to Slack, and critical alerts
# to PagerDuty. The exceptions: circuit_open is an error but goes to PagerDuty, and mode_emergency and no_room go to
# both. To reproduce this in Alertmanager, route by `severity` and `rule`.
#
# Differences from the built-in rules, in addition to those noted at each alert:
# - A `job` is a cluster and an `instance` is a node. Scrape each cluster as a separate job.
# - Per-minute counts are extrapolated from the scrapes. At a 5 s interval, a burst is overestimated by up to 10%.
#   Scrape at least every 10 s.
# - An alert resolves when its series disappears, whereas a built-in alert waits for more data. TollgateNodeDown reports
#   the missing node.
# - The nodes' `alerts` settings do not affect this file. Change thresholds in both places.
#
# Each `runbook_url` is a path in the repository. To make it a link, replace the part before `#` with your copy's URL.
groups:
  - name: tollgate
    interval: 5s
    rules:
      # Recording rules shared by the alerts below.

      # Seconds of the last minute without a quorum, on the worst node. The resolution is the scrape interval: at
      # 5 s, a single degraded request counts as 5 s.
      - record: job:tollgate_degraded_seconds:1m
        expr: max by (job) (60 * changes(tollgate_degraded_total[1m]) / count_over_time(tollgate_degraded_total[1m]))
      - record: job:tollgate_breaker_trips:increase1m
        expr: round(sum by (job) (increase(tollgate_breaker_trips_total[1m])))
      # 1 while a node cannot reach Redis. A node without Redis has no series, because it has neither successful nor
      # failed operations.
      - record: instance:tollgate_redis_away:bool
        expr: |
          (1 - tollgate_redis_available)
            and (tollgate_redis_failures_total > 0 or max_over_time(tollgate_redis_available[1h]) > 0)

      # Errors and latency.

      - alert: TollgateErrorRate
        expr: |
          100 * sum by (job) (rate(tollgate_endpoint_requests_total{outcome="failed"}[1m]))
            / sum by (job) (rate(tollgate_endpoint_requests_total[1m])) > 5
        for: 30s
        keep_firing_for: 1m
        labels: {severity: error, rule: error_rate, signal: error_rate}
        annotations:
          runbook_url: docs/operations/runbook.md#error_rate
          summary: '{{ $value | printf "%.1f" }}% of requests to {{ $labels.job }} get no decision'
          description: >-
            Nodes returned errors instead of decisions. Each client must choose whether to allow these requests.
          action: >-
            Group `tollgate_requests_total` by `outcome`. For `overloaded` or `no_room`, add nodes or reduce the load.
            For `unavailable`, find the leaderless shards with `tollgate cluster`.

      - alert: TollgateResponseTime
        expr: 1000 * histogram_quantile(0.99, sum by (job, le) (rate(tollgate_decision_seconds_bucket[1m]))) > 500
        for: 30s
        keep_firing_for: 1m
        labels: {severity: warning, rule: response_time, signal: response_time}
        annotations:
          runbook_url: docs/operations/runbook.md#response_time
          summary: 'The p99 decision latency of {{ $labels.job }} is {{ $value | printf "%.0f" }} ms'
          description: >-
            Slow requests usually wait for a commit (slow disk or network), a leader election or capacity (`wait_ms`).
          action: >-
            Check commit latency and store latency on the dashboard. If both are high, check the disks. If both are
            normal, check for clients that set `wait_ms` and for CPU starvation.

      - alert: TollgateQueueFull
        expr: 100 * max by (job) (tollgate_queue_length / clamp_min(tollgate_queue_limit, 1)) > 80
        for: 10s
        keep_firing_for: 1m
        labels: {severity: warning, rule: queue_full, signal: queue_full}
        annotations:
          runbook_url: docs/operations/runbook.md#queue_full
          summary: 'A request queue in {{ $labels.job }} is {{ $value | printf "%.0f" }}% full'
          description: A full queue rejects new requests immediately.
          action: >-
            Check for high commit latency on the dashboard, for many clients waiting on one bucket (`wait_ms`), and for
            increased load.

      - alert: TollgateBatchFailures
        expr: |
          100 * sum by (job) (rate(tollgate_batch_items_total{outcome="failed"}[1m]))
            / sum by (job) (rate(tollgate_batch_items_total{outcome!="throttled"}[1m])) > 10
        for: 30s
        keep_firing_for: 1m
        labels: {severity: error, rule: batch_failures, signal: batch_failures}
        annotations:
          runbook_url: docs/operations/runbook.md#batch_failures
          summary: '{{ $value | printf "%.1f" }}% of batch items in {{ $labels.job }} failed'
          description: Clients reported these items as failed. Denied and throttled items do not count.
          action: Find the endpoint with `tollgate analytics`, and check its upstream service and the failed items.

      # Circuit breakers and Redis.

      # The first alert fires while any breaker is open, for up to an hour after the last trip. The second fires at
      # more than three trips per minute.
      - alert: TollgateCircuitOpen
        expr: >-
          job:tollgate_breaker_trips:increase1m > 0
          or max by (job) (tollgate_breaker_state) > 0
          and sum by (job) (increase(tollgate_breaker_trips_total[1h])) > 0
        keep_firing_for: 1m
        labels: {severity: error, rule: circuit_open, signal: circuit_trips}
        annotations:
          runbook_url: docs/operations/runbook.md#circuit_trips
          summary: 'A circuit breaker in {{ $labels.job }} has opened'
          description: Calls to an upstream failed repeatedly. The breaker blocks further calls until it closes.
          action: >-
            Find the failing upstream with `tollgate stats` and `tollgate health`. The breaker closes automatically
            after a successful probe.

      - alert: TollgateCircuitTrips
        expr: job:tollgate_breaker_trips:increase1m > 3
        keep_firing_for: 1m
        labels: {severity: critical, rule: circuit_trips, signal: circuit_trips}
        annotations:
          runbook_url: docs/operations/runbook.md#circuit_trips
          summary: 'Circuit breakers in {{ $labels.job }} opened {{ $value }} times within a minute'
          description: Several upstreams are failing, or one keeps recovering and failing again.
          action: Repair the upstream or take it out of service. Raise `circuit_breaker.timeout` to reduce flapping.

      - alert: TollgateRedisLatency
        expr: max by (job) (tollgate_redis_latency_seconds) * 1000 > 100
        for: 30s
        keep_firing_for: 1m
        labels: {severity: warning, rule: redis_latency, signal: redis_latency}
        annotations:
          runbook_url: docs/operations/runbook.md#redis_latency
          summary: 'Redis latency in {{ $labels.job }} is {{ $value | printf "%.0f" }} ms'
          description: >-
            The last Redis operation was slow on at least one node. In-memory decisions do not wait for Redis.
          action: Check the Redis slow log, Redis memory usage and the network.

      # These two use `for` as their threshold, because nodes do not export the duration of a Redis outage.
      - alert: TollgateRedisUnavailable
        expr: instance:tollgate_redis_away:bool > 0
        for: 5m
        keep_firing_for: 1m
        labels: {severity: warning, rule: redis_unavailable, signal: redis_unavailable}
        annotations:
          runbook_url: docs/operations/runbook.md#redis_unavailable
          summary: '{{ $labels.instance }} has been unable to reach Redis for 5 minutes'
          description: The node continues to make decisions, but legacy limiters cannot see its usage.
          action: Run `redis-cli -u URL ping` from that node, and check whether the password has changed.

      - alert: TollgateRedisUnavailableLong
        expr: instance:tollgate_redis_away:bool > 0
        for: 15m
        keep_firing_for: 1m
        labels: {severity: critical, rule: redis_unavailable_long, signal: redis_unavailable}
        annotations:
          runbook_url: docs/operations/runbook.md#redis_unavailable
          summary: '{{ $labels.instance }} has been unable to reach Redis for 15 minutes'
          description: The node continues to make decisions, but legacy limiters cannot see its usage.
          action: Run `redis-cli -u URL ping` from that node, and check whether the password has changed.

      # Denials.

      # The built-in rule counts denials per limit. No metric is labeled by limit, so this rule counts them per tier. It
      # fires earlier if a tier's requests match several limits.
      - alert: TollgateBreaches
        expr: round(sum by (job, tier) (increase(tollgate_breaches_total[1m]))) > 100
        keep_firing_for: 1m
        labels: {severity: warning, rule: breaches, signal: breaches}
        annotations:
          runbook_url: docs/operations/runbook.md#breaches
          summary: '{{ $labels.job }} denied {{ $value }} requests of tier {{ $labels.tier }} within a minute'
          description: A client is sending too many requests, or a limit is too low. Tollgate itself is healthy.
          action: Find the most denied limits and keys with `tollgate stats`. Raise a limit only for legitimate traffic.

      # The built-in rule counts denials per key. No metric is labeled by key, so this rule counts them per endpoint. It
      # fires whenever the built-in rule does, and also when many keys have a few denials each.
      - alert: TollgateExcessiveUse
        expr: round(sum by (job, endpoint) (increase(tollgate_endpoint_requests_total{outcome="denied"}[1m]))) > 100
        keep_firing_for: 1m
        labels: {severity: warning, rule: excessive_use, signal: key_denials}
        annotations:
          runbook_url: docs/operations/runbook.md#key_denials
          summary: '{{ $labels.job }} denied {{ $value }} requests to endpoint {{ $labels.endpoint }} within a minute'
          description: One key is far over its limit, or many keys are slightly over theirs.
          action: Find the most denied keys with `tollgate stats`. If one key dominates, contact its owner.

      # Cluster health.

      # The second line keeps the alert firing until a whole minute has no degraded decision.
      - alert: TollgateDegraded
        expr: |
          job:tollgate_degraded_seconds:1m > 5
            or (job:tollgate_degraded_seconds:1m > 0 and on (job) ALERTS{alertname="TollgateDegraded", alertstate="firing"})
        keep_firing_for: 1m
        labels: {severity: critical, rule: limiter_failing, signal: degraded}
        annotations:
          runbook_url: docs/operations/runbook.md#degraded
          summary: '{{ $labels.job }} is receiving requests without a quorum'
          description: >-
            A node cannot reach a shard's quorum, so each limit follows its `on_unavailable` setting. By default,
            requests get 503.
          action: >-
            Run `tollgate cluster` against each node to find unreachable peers and leaderless shards. Start the missing
            nodes or repair the network.

      # Nodes export only the number of leaderless shards, so `for` implements the 5 s threshold. The alert also fires
      # if each node lacks the leader of a different shard.
      - alert: TollgateShardWithoutLeader
        expr: min by (job) (tollgate_shards_leaderless) > 0
        for: 5s
        keep_firing_for: 1m
        labels: {severity: critical, rule: limiter_failing, signal: leaderless}
        annotations:
          runbook_url: docs/operations/runbook.md#leaderless
          summary: '{{ $value }} shards in {{ $labels.job }} have no leader'
          description: >-
            Requests to these shards fail with 503 after `cluster.deadline`. After `cluster.quorum_timeout`, each limit
            follows its `on_unavailable` setting.
          action: Find the shards' replicas with `tollgate cluster`. A majority must be running and connected.

      - alert: TollgateDiskFailed
        expr: (1 - tollgate_store_healthy) > 0
        keep_firing_for: 1m
        labels: {severity: critical, rule: limiter_failing, signal: disk_failed}
        annotations:
          runbook_url: docs/operations/runbook.md#disk_failed
          summary: '{{ $labels.instance }} cannot write to its disk'
          description: >-
            The node has stopped serving its shards. Other nodes take over the shards that still have a quorum.
          action: >-
            Check the node's log and the kernel log. Free space or replace the disk, then restart the node. Do not stop
            another node until then.

      - alert: TollgateNoRoom
        expr: tollgate_no_room > 0
        keep_firing_for: 1m
        labels: {severity: critical, rule: no_room, signal: no_room}
        annotations:
          runbook_url: docs/operations/runbook.md#no_room
          summary: '{{ $labels.instance }} has no capacity for new buckets'
          description: >-
            New keys follow their limit's `on_unavailable` setting, or new inline limits are rejected. Existing keys
            are unaffected.
          action: >-
            Look for a limit keyed by a label with unbounded values before you raise `max_buckets` or `max_memory`.
            If `tollgate doctor` names `inline_limits`, look for a caller that computes its rates.

      - alert: TollgateDiskFull
        expr: |
          100 * tollgate_disk_fill_ratio > 90
            or (100 * tollgate_disk_fill_ratio > 85
              and on (job, instance) ALERTS{alertname="TollgateDiskFull", alertstate="firing"})
        keep_firing_for: 1m
        labels: {severity: critical, rule: limiter_failing, signal: disk_full}
        annotations:
          runbook_url: docs/operations/runbook.md#disk_full
          summary: 'The disk of {{ $labels.instance }} is {{ $value | printf "%.0f" }}% full'
          description: At 100%, the node stops leading shards. The alert resolves at 85%.
          action: Find the largest directories with `du`, and free space. Do not delete files in the data directory.

      # The built-in rule treats a node as down after the metadata group's leader has received nothing from it for 5 s.
      # This alert uses failed scrapes instead. The next one uses that leader's metrics, which cannot name the node.
      - alert: TollgateNodeDown
        expr: (1 - up{job=~"tollgate.*"}) > 0
        for: 30s
        keep_firing_for: 1m
        labels: {severity: critical, rule: node_down, signal: node_down}
        annotations:
          runbook_url: docs/operations/runbook.md#node_down
          summary: '{{ $labels.instance }} is down'
          description: >-
            Prometheus cannot scrape the node. Other nodes lead its shards, but another failure can cost the quorum.
          action: >-
            Check the machine and the process, and restart the node on its existing data. If it is permanently lost,
            remove it with `tollgate cluster remove`.

      - alert: TollgateNodeUnheard
        expr: max by (job) ((tollgate_nodes - tollgate_nodes_alive) and tollgate_raft_leader == 1) > 0
        for: 30s
        keep_firing_for: 1m
        labels: {severity: critical, rule: node_down, signal: node_down}
        annotations:
          runbook_url: docs/operations/runbook.md#node_down
          summary: '{{ $value }} nodes in {{ $labels.job }} are unreachable'
          description: >-
            The leader of the metadata group receives no messages from these nodes. If Prometheus can scrape them, the
            fault is in the network between the nodes.
          action: Find the nodes with `tollgate cluster`. Check their peer addresses and network links.

      # This alert has no built-in equivalent.
      - alert: TollgateNotScraped
        expr: absent(up{job=~"tollgate.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/operations/runbook.md#not_scraped
          summary: Prometheus has no Tollgate target
          description: The other Tollgate rules cannot fire without a target.
          action: Check the scrape configuration and service discovery. The job name must start with `tollgate`.

      - alert: TollgateModeChange
        expr: max by (job) (tollgate_mode) > 0.5
        keep_firing_for: 1m
        labels: {severity: warning, rule: mode_change, signal: mode}
        annotations:
          runbook_url: docs/operations/runbook.md#mode
          summary: '{{ $labels.job }} is in {{ if gt $value 1.5 }}emergency{{ else }}reduced{{ end }} mode'
          description: >-
            The cluster has lowered its adaptive limits because of failing upstreams or an operator's override.
          action: See `GET /v1/mode` for the cause. The mode recovers automatically, or when the override expires.

      - alert: TollgateModeEmergency
        expr: max by (job) (tollgate_mode) > 1.5
        keep_firing_for: 1m
        labels: {severity: critical, rule: mode_emergency, signal: mode}
        annotations:
          runbook_url: docs/operations/runbook.md#mode
          summary: '{{ $labels.job }} is in emergency mode'
          description: The cluster has cut adaptive limits to 10%, capped batch sizes and disabled retries.
          action: >-
            See `GET /v1/mode` for the cause. Unless an operator set the mode, check the other alerts for a failing
            upstream.

      - alert: TollgateProviderSlow
        expr: max by (job, provider, model) (tollgate_llm_slow) > 0
        for: 30s
        keep_firing_for: 1m
        labels: {severity: warning, rule: provider_slow, signal: provider_slow}
        annotations:
          runbook_url: docs/operations/runbook.md#provider_slow
          summary: 'Model {{ $labels.model }} of LLM provider {{ $labels.provider }} is slow'
          description: Calls from {{ $labels.job }} to this model take much longer than usual.
          action: Check `tollgate stats --llm` and the provider's status page. Consider routing to another provider.

      # Unlike the built-in alert, it fires until each node that saw the problem has had a successful call.
      - alert: TollgateProviderAccount
        expr: max by (job, provider, cause) (tollgate_llm_account_problem) > 0
        keep_firing_for: 1m
        labels: {severity: error, rule: provider_account, signal: provider_account}
        annotations:
          runbook_url: docs/operations/runbook.md#provider_account
          summary: 'LLM provider {{ $labels.provider }} fails calls: {{ $labels.cause }}'
          description: The provider's key or account does not work. A fallback may be serving the calls.
          action: Replace the key, add credit or raise the spend limit at the provider.

      - alert: TollgateQueueStuck
        expr: max by (job, queue) (tollgate_jobs_stuck_seconds) > 300
        keep_firing_for: 1m
        labels: {severity: error, rule: queue_stuck, signal: queue_stuck}
        annotations:
          runbook_url: docs/operations/runbook.md#queue_stuck
          summary: 'Job queue {{ $labels.queue }} in {{ $labels.job }} is stuck'
          description: The queue has runnable messages but has run none for over five minutes.
          action: >-
            List the workers with `tollgate workers {{ $labels.queue }}`. `GET /v1/workers/{id}/logs` shows whether a
            limit or a failing provider blocks them.

      - alert: TollgateQueuePaused
        expr: max by (job, queue) (tollgate_jobs_paused) > 0
        keep_firing_for: 1m
        labels: {severity: error, rule: queue_paused, signal: queue_paused}
        annotations:
          runbook_url: docs/operations/runbook.md#queue_paused
          summary: 'Job queue {{ $labels.queue }} in {{ $labels.job }} is paused'
          description: Messages wait for a provider's account, key or configuration.
          action: Read `pause_reason` in `GET /v1/queues/{{ $labels.queue }}`, and fix the cause.

      - alert: TollgateDeadLetters
        expr: sum by (job, queue) (increase(tollgate_jobs_failed_total[1m])) > 10
        keep_firing_for: 1m
        labels: {severity: warning, rule: dead_letters, signal: dead_letters}
        annotations:
          runbook_url: docs/operations/runbook.md#dead_letters
          summary: 'Messages in job queue {{ $labels.queue }} of {{ $labels.job }} are failing'
          description: Over ten messages per minute fail their final attempt.
          action: >-
            Read the errors in `GET /v1/queues/{{ $labels.queue }}/dead`. Fix the cause, then retry the messages with
            `POST /v1/queues/{{ $labels.queue }}/dead/redrive`.

      - alert: TollgateWorkersAway
        expr: max by (job, queue) (tollgate_jobs_workers_away) > 0
        for: 1m
        keep_firing_for: 1m
        labels: {severity: error, rule: workers_away, signal: workers_away}
        annotations:
          runbook_url: docs/operations/runbook.md#workers_away
          summary: 'Job queue {{ $labels.queue }} in {{ $labels.job }} has no workers'
          description: The queue has pending messages but no live workers.
          action: Check or change the number of workers with `tollgate workers {{ $labels.queue }}`.

      - alert: TollgateProxyRejected
        expr: sum by (job) (increase(tollgate_protocol_errors_total{protocol!="resp",reason="unauthorized"}[1m])) > 0
        keep_firing_for: 1m
        labels: {severity: error, rule: proxy_rejected, signal: proxy_rejected}
        annotations:
          runbook_url: docs/operations/runbook.md#proxy_rejected
          summary: 'A proxy is not authorized to call {{ $labels.job }}'
          description: The proxy either rejects its visitors or admits them without a limit.
          action: Give the proxy a valid token with the `acquire` scope.

      # A series begins with its first rejections, which `increase` alone would miss. A reason that needs no token
      # fires from the tenth rejection, which a port scanner does not reach.
      - alert: TollgateCommandRejected
        expr: |-
          sum by (job, command, reason, client, client_name, library, token) (
            (
              tollgate_rejected_commands_total
              unless last_over_time(tollgate_rejected_commands_total[5m] offset 1m)
            )
            or increase(tollgate_rejected_commands_total[1m])
          ) > 0
          unless sum by (job, command, reason, client, client_name, library, token) (
            tollgate_rejected_commands_total{reason=~"unauthorized|sentinel_name|tls_handshake|proxy_protocol|.+_port"}
          ) < 10
        keep_firing_for: 1m
        labels: {severity: error, rule: command_rejected, signal: command_rejected}
        annotations:
          runbook_url: docs/operations/runbook.md#command_rejected
          summary: '{{ $labels.job }} rejects {{ or $labels.command "commands" }} from the Redis client {{ $labels.client }}'
          description: Many rate limit libraries ignore the error, and admit every request.
          action: Run `tollgate doctor`, which names the cause and its remedy.

      - alert: TollgateBackupAge
        expr: (time() - max by (job) (tollgate_last_backup_timestamp_seconds != 0)) / 3600 > 26
        labels: {severity: error, rule: backup_age, signal: backup_age}
        annotations:
          runbook_url: docs/operations/runbook.md#backup_age
          summary: 'The last full backup of {{ $labels.job }} is more than 26 hours old'
          description: A restore would lose all usage, spend and results since then.
          action: Read the log of the scheduled backup, and run `tollgate backup --full`.

  # Like the built-in rule, this group computes a cumulative sum (CUSUM) of how far an endpoint's rate exceeds its mean,
  # in standard deviations, minus a slack of two. The sum reads its own previous value, so do not change the interval.
  # Here, the mean and deviation cover the last two hours, whereas the built-in ones have a half-life of an hour. Rates
  # cover 20 s, so that they always include two scrapes.
  - name: tollgate_usage
    interval: 10s
    rules:
      - record: job_endpoint:tollgate_endpoint_requests:rate20s
        expr: sum by (job, endpoint) (rate(tollgate_endpoint_requests_total[20s]))
      - record: job_endpoint:tollgate_endpoint_requests:mean2h
        expr: avg_over_time(job_endpoint:tollgate_endpoint_requests:rate20s[2h])
      # At least 10% of the mean and one request per second, so that a small rise in a constant rate is not a spike.
      - record: job_endpoint:tollgate_endpoint_requests:deviation2h
        expr: |
          clamp_min(
            stddev_over_time(job_endpoint:tollgate_endpoint_requests:rate20s[2h])
              > 0.1 * job_endpoint:tollgate_endpoint_requests:mean2h
              or 0.1 * job_endpoint:tollgate_endpoint_requests:mean2h,
            1)
      # One value adds at most 8, so a single outlier is not a spike. The sum is capped at 40, so the alert resolves
      # quickly. The baseline needs 30 minutes of data.
      - record: job_endpoint:tollgate_usage_spike:sum
        expr: |
          clamp(
            (job_endpoint:tollgate_usage_spike:sum or 0 * job_endpoint:tollgate_endpoint_requests:mean2h)
              + clamp_max(
                (job_endpoint:tollgate_endpoint_requests:rate20s - job_endpoint:tollgate_endpoint_requests:mean2h)
                  / job_endpoint:tollgate_endpoint_requests:deviation2h - 2,
                8),
            0, 40)
            and count_over_time(job_endpoint:tollgate_endpoint_requests:rate20s[2h]) >= 180
      # Only the built-in rule also detects spikes of single keys.
      - alert: TollgateUsageSpike
        expr: job_endpoint:tollgate_usage_spike:sum > 20
        keep_firing_for: 1m
        labels: {severity: warning, rule: usage_spike, signal: usage_spike}
        annotations:
          runbook_url: docs/operations/runbook.md#usage_spike
          summary: 'Endpoint {{ $labels.endpoint }} of {{ $labels.job }} has a traffic spike'
          description: The request rate has stayed well above its average of the last two hours.
          action: >-
            Check on the dashboard when the spike began. Look for a release, a campaign or a client in a retry loop.
