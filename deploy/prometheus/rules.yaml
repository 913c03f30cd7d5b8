# Tollgate's built-in alert rules, for those who would rather have Prometheus raise them. Needs Prometheus 2.42 or later.
#
# Nodes raise the same alerts themselves (`alerts` in their configuration), from samples that each takes every second and without a
# Prometheus. Use one of the two, or tell the same people twice.
#
# How these are the same: each alert has the name of its built-in rule as the label `rule`, what it looks at as `signal`, and the same
# threshold, `for`, `keep_firing_for` and `severity`. Built-in rules tell Slack of what is a warning or an error and PagerDuty of what is
# critical, with two exceptions: circuit_open is an error and goes to PagerDuty, and mode_emergency goes to both. Routes of an
# Alertmanager can do so by `severity` and `rule`.
#
# How they differ, beside what is said at each:
# - What is of the whole cluster is of a `job` here: scrape each cluster as a job of its own. What is of a node is of an `instance`.
# - Counts of a minute are extrapolated from the scrapes in it. With one every 5 s, what came all at once counts for up to a tenth more.
#   Scrape at least every 10 s.
# - An alert whose data ends is over, where the built-in one waits to see more. TollgateNodeDown says why the data ended.
# - `alerts` in the configuration of the nodes changes nothing here. Who changes a threshold there changes it here, too.
#
# Each `runbook_url` is a path in the repository. Replace the part before `#` by the URL of your copy to make it a link.
groups:
  - name: tollgate
    interval: 5s
    rules:
      # What more than one alert below looks at.

      # In how many seconds of the last minute requests were decided without their group, of the node that did so most often. Counted in
      # scrapes: with one every 5 s, a single such request is 5 s.
      - record: job:tollgate_degraded_seconds:1m
        expr: max by (job) (60 * changes(tollgate_degraded_total[1m]) / count_over_time(tollgate_degraded_total[1m]))
      - record: job:tollgate_breaker_trips:increase1m
        expr: round(sum by (job) (increase(tollgate_breaker_trips_total[1m])))
      # 1 while a node does not reach its Redis. A node without Redis has none: it never reached one, and no operation failed.
      - record: instance:tollgate_redis_away:bool
        expr: |
          (1 - tollgate_redis_available)
            and (tollgate_redis_failures_total > 0 or max_over_time(tollgate_redis_available[1h]) > 0)

      # Requests that get no decision, or get it late.

      - alert: TollgateErrorRate
        expr: |
          100 * sum by (job) (rate(tollgate_endpoint_requests_total{outcome="failed"}[1m]))
            / sum by (job) (rate(tollgate_endpoint_requests_total[1m])) > 5
        for: 30s
        keep_firing_for: 1m
        labels: {severity: error, rule: error_rate, signal: error_rate}
        annotations:
          runbook_url: docs/operations/runbook.md#error_rate
          summary: '{{ $value | printf "%.1f" }} % of the requests to {{ $labels.job }} get no decision'
          description: Nodes could not decide these requests and answered with an error. Callers choose themselves what to let pass.
          action: >-
            Look at `tollgate_requests_total` by `outcome`. `overloaded` and `no_room` want more nodes or less load; `unavailable` wants the
            shards' leaders back, see `tollgate cluster`.

      - alert: TollgateResponseTime
        expr: 1000 * histogram_quantile(0.99, sum by (job, le) (rate(tollgate_decision_seconds_bucket[1m]))) > 500
        for: 30s
        keep_firing_for: 1m
        labels: {severity: warning, rule: response_time, signal: response_time}
        annotations:
          runbook_url: docs/operations/runbook.md#response_time
          summary: 'The slowest 1 % of decisions of {{ $labels.job }} take over {{ $value | printf "%.0f" }} ms'
          description: >-
            Most of that time is waiting: for a commit (slow disk, slow network between nodes), for a new leader, or for a turn (`wait_ms`).
          action: >-
            Compare with the commit latency and the store latency on the dashboard. If only those are high, look at the disks; if neither
            is, look for requests that queue on purpose, or for a machine without CPU to spare.

      - alert: TollgateQueueFull
        expr: 100 * max by (job) (tollgate_queue_length / clamp_min(tollgate_queue_limit, 1)) > 80
        for: 10s
        keep_firing_for: 1m
        labels: {severity: warning, rule: queue_full, signal: queue_full}
        annotations:
          runbook_url: docs/operations/runbook.md#queue_full
          summary: 'A queue of {{ $labels.job }} is {{ $value | printf "%.0f" }} % full'
          description: When it is full, further requests are refused at once.
          action: >-
            See whether commits are slow (commit latency on the dashboard), whether one bucket has too many clients that wait (`wait_ms`), or
            whether the load has grown.

      - alert: TollgateBatchFailures
        expr: |
          100 * sum by (job) (rate(tollgate_batches_total{outcome=~"partial|failed"}[1m]))
            / sum by (job) (rate(tollgate_batches_total[1m])) > 10
        for: 30s
        keep_firing_for: 1m
        labels: {severity: error, rule: batch_failures, signal: batch_failures}
        annotations:
          runbook_url: docs/operations/runbook.md#batch_failures
          summary: 'Something failed in {{ $value | printf "%.1f" }} % of the batches of {{ $labels.job }}'
          description: What failed in a batch was not done, or not all of it.
          action: Look at Redis and the circuit breaker first; the nodes' logs name the batches that failed and why.

      # Redis and the circuit before it.

      # One is fired by any opening, the other by more than three a minute.
      - alert: TollgateCircuitOpen
        expr: job:tollgate_breaker_trips:increase1m > 0
        keep_firing_for: 1m
        labels: {severity: error, rule: circuit_open, signal: circuit_trips}
        annotations:
          runbook_url: docs/operations/runbook.md#circuit_trips
          summary: 'A circuit breaker of {{ $labels.job }} has opened'
          description: Calls to what is behind it failed again and again. Until it closes, nodes do without.
          action: Look at what is behind it, Redis as a rule. It closes by itself when calls go through again.

      - alert: TollgateCircuitTrips
        expr: job:tollgate_breaker_trips:increase1m > 3
        keep_firing_for: 1m
        labels: {severity: critical, rule: circuit_trips, signal: circuit_trips}
        annotations:
          runbook_url: docs/operations/runbook.md#circuit_trips
          summary: 'Circuit breakers of {{ $labels.job }} have opened {{ $value }} times within a minute'
          description: What is behind them comes back and fails again at once. Requests alternate between both ways of being decided.
          action: Repair what is behind them, or take it out of use until it is well; a longer `circuit_breaker.timeout` calms it meanwhile.

      # Without `metrics.legacy_names` there is no such series, and this never fires.
      - alert: TollgateRedisLatency
        expr: max by (job) (tollgate_redis_latency_seconds) * 1000 > 100
        for: 30s
        keep_firing_for: 1m
        labels: {severity: warning, rule: redis_latency, signal: redis_latency}
        annotations:
          runbook_url: docs/operations/runbook.md#redis_latency
          summary: 'Redis takes {{ $value | printf "%.0f" }} ms to answer {{ $labels.job }}'
          description: The last operation of at least one node took so long.
          action: Look at Redis' own slow log, its memory and its network. Decisions in memory do not wait for it.

      # The threshold of these two is their `for`: nodes tell whether Redis is away, but not for how long.
      - alert: TollgateRedisUnavailable
        expr: instance:tollgate_redis_away:bool > 0
        for: 5m
        keep_firing_for: 1m
        labels: {severity: warning, rule: redis_unavailable, signal: redis_unavailable}
        annotations:
          runbook_url: docs/operations/runbook.md#redis_unavailable
          summary: '{{ $labels.instance }} has not reached Redis for 5 minutes'
          description: The node goes on without it.
          action: See whether Redis runs and can be reached from that node (`redis-cli -u URL ping`), and whether its password has changed.

      - alert: TollgateRedisUnavailableLong
        expr: instance:tollgate_redis_away:bool > 0
        for: 15m
        keep_firing_for: 1m
        labels: {severity: critical, rule: redis_unavailable_long, signal: redis_unavailable}
        annotations:
          runbook_url: docs/operations/runbook.md#redis_unavailable
          summary: '{{ $labels.instance }} has not reached Redis for 15 minutes'
          description: The node goes on without it, and nobody has repaired it yet.
          action: See whether Redis runs and can be reached from that node (`redis-cli -u URL ping`), and whether its password has changed.

      # Who is denied.

      # The built-in rule counts each limit's denials. No metric has a limit's name as a label, so these are of each tier, whichever limits
      # denied them: a tier that meets several limits fires earlier. Without `metrics.legacy_names` there is no such series.
      - alert: TollgateBreaches
        expr: round(sum by (job, tier) (increase(tollgate_breaches_total[1m]))) > 100
        keep_firing_for: 1m
        labels: {severity: warning, rule: breaches, signal: breaches}
        annotations:
          runbook_url: docs/operations/runbook.md#breaches
          summary: '{{ $value }} requests of tier {{ $labels.tier }} were denied by {{ $labels.job }} within a minute'
          description: Either somebody asks for too much, or a limit is too tight for what is usual.
          action: >-
            `tollgate stats` names the limits and keys that are denied most. Nothing is broken: do not raise a limit at night without
            need.

      # The built-in rule counts each key's denials. No label ever holds a key, so these are of each endpoint, whoever was denied there: it
      # fires whenever the built-in one does, and also when many keys are denied a little each.
      - alert: TollgateExcessiveUse
        expr: round(sum by (job, endpoint) (increase(tollgate_endpoint_requests_total{outcome="denied"}[1m]))) > 100
        keep_firing_for: 1m
        labels: {severity: warning, rule: excessive_use, signal: key_denials}
        annotations:
          runbook_url: docs/operations/runbook.md#key_denials
          summary: '{{ $value }} requests to endpoint {{ $labels.endpoint }} of {{ $labels.job }} were denied within a minute'
          description: One key may be asking far too often, or many a little.
          action: '`tollgate stats` names the keys that are denied most. If it is one, speak to whoever owns it.'

      # What keeps the limiter from deciding as it should.

      # It is over when no second was so, hence the second line.
      - alert: TollgateDegraded
        expr: |
          job:tollgate_degraded_seconds:1m > 5
            or (job:tollgate_degraded_seconds:1m > 0 and on (job) ALERTS{alertname="TollgateDegraded", alertstate="firing"})
        keep_firing_for: 1m
        labels: {severity: critical, rule: limiter_failing, signal: degraded}
        annotations:
          runbook_url: docs/operations/runbook.md#degraded
          summary: '{{ $labels.job }} decides requests without a quorum'
          description: >-
            A node does not reach the group of some shard, so the limits' `on_unavailable` decides. Limits may be exceeded or deny too
            much.
          action: >-
            `tollgate cluster` on each node shows who is not heard and which shards have no leader. Bring nodes back or repair the
            network.

      # Nodes tell how many shards have no leader as far as they know, but not which and for how long: the threshold, 5 s, is the `for`, and
      # nodes that each miss the leader of another shard count as if it were the same.
      - alert: TollgateShardWithoutLeader
        expr: min by (job) (tollgate_shards_leaderless) > 0
        for: 5s
        keep_firing_for: 1m
        labels: {severity: critical, rule: limiter_failing, signal: leaderless}
        annotations:
          runbook_url: docs/operations/runbook.md#leaderless
          summary: '{{ $value }} shards of {{ $labels.job }} have no leader'
          description: >-
            Requests that meet these shards wait for `cluster.deadline` and are refused with 503; after `cluster.quorum_timeout` the limits'
            `on_unavailable` decides.
          action: '`tollgate cluster` names the shards and who keeps them. Most of those nodes must run and reach each other.'

      - alert: TollgateDiskFailed
        expr: (1 - tollgate_store_healthy) > 0
        keep_firing_for: 1m
        labels: {severity: critical, rule: limiter_failing, signal: disk_failed}
        annotations:
          runbook_url: docs/operations/runbook.md#disk_failed
          summary: 'The disk of {{ $labels.instance }} takes no writes any more'
          description: The node has stopped what it kept; the others have taken over what they can.
          action: >-
            Look at the node's log and the kernel's. Free or replace the disk, then start the node anew. Do not stop another one before.

      - alert: TollgateNoRoom
        expr: tollgate_no_room > 0
        keep_firing_for: 1m
        labels: {severity: critical, rule: no_room, signal: no_room}
        annotations:
          runbook_url: docs/operations/runbook.md#no_room
          summary: '{{ $labels.instance }} has no room for new buckets'
          description: New keys are answered as the `on_unavailable` of their limit says. Known keys are decided as before.
          action: Look for a limit that counts by a label with unbounded values, before you raise `max_buckets` or `max_memory`.

      - alert: TollgateDiskFull
        expr: |
          100 * tollgate_disk_fill_ratio > 90
            or (100 * tollgate_disk_fill_ratio > 85
              and on (job, instance) ALERTS{alertname="TollgateDiskFull", alertstate="firing"})
        keep_firing_for: 1m
        labels: {severity: critical, rule: limiter_failing, signal: disk_full}
        annotations:
          runbook_url: docs/operations/runbook.md#disk_full
          summary: 'The disk of {{ $labels.instance }} is {{ $value | printf "%.0f" }} % full'
          description: When it is full, the node stops. It is over at 85 %.
          action: >-
            See with `du` whether the data directory or something else fills it, and free it. Do not delete files of the data directory.

      # The built-in rule is raised by the leader of group 0 when it has not heard of a node for 5 s. Here it is Prometheus that hears
      # nothing, and in the next one that leader, whose metrics cannot name the node.
      - alert: TollgateNodeDown
        expr: (1 - up{job=~"tollgate.*"}) > 0
        for: 30s
        keep_firing_for: 1m
        labels: {severity: critical, rule: node_down, signal: node_down}
        annotations:
          runbook_url: docs/operations/runbook.md#node_down
          summary: '{{ $labels.instance }} is down'
          description: Prometheus cannot read its metrics. The others lead what it led; one more that fails may be one too many.
          action: >-
            See whether the machine and the process are there, and start it anew on its data. If it is gone for good, `tollgate cluster
            remove` it.

      - alert: TollgateNodeUnheard
        expr: max by (job) ((tollgate_nodes - tollgate_nodes_alive) and tollgate_raft_leader == 1) > 0
        for: 30s
        keep_firing_for: 1m
        labels: {severity: critical, rule: node_down, signal: node_down}
        annotations:
          runbook_url: docs/operations/runbook.md#node_down
          summary: 'The cluster {{ $labels.job }} does not hear {{ $value }} of its nodes'
          description: The node that leads group 0 has not heard of them. If Prometheus can read them, it is the network between nodes.
          action: '`tollgate cluster` names them. Look at the peer addresses and the links between those machines.'

      # No built-in rule: those are in the nodes, which are there.
      - alert: TollgateNotScraped
        expr: absent(up{job=~"tollgate.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook_url: docs/operations/runbook.md#not_scraped
          summary: Prometheus looks at no node of Tollgate
          description: No other alert of Tollgate can fire here meanwhile.
          action: >-
            Look at the job in Prometheus' configuration and at its service discovery. The rules expect its name to begin with tollgate.

      - alert: TollgateModeChange
        expr: max by (job) (tollgate_mode) > 0.5
        keep_firing_for: 1m
        labels: {severity: warning, rule: mode_change, signal: mode}
        annotations:
          runbook_url: docs/operations/runbook.md#mode
          summary: '{{ $labels.job }} works in mode {{ if gt $value 1.5 }}emergency{{ else }}reduced{{ end }}'
          description: Nodes do less than is configured, because something is wrong or because somebody has said so.
          action: '`GET /v1/mode` says why. It goes back by itself, or when what was set by hand ends.'

      - alert: TollgateModeEmergency
        expr: max by (job) (tollgate_mode) > 1.5
        keep_firing_for: 1m
        labels: {severity: critical, rule: mode_emergency, signal: mode}
        annotations:
          runbook_url: docs/operations/runbook.md#mode
          summary: '{{ $labels.job }} works in mode emergency'
          description: Nodes do as little as there must be.
          action: '`GET /v1/mode` says why. Look at the other alerts: it is the consequence of one of them, or was set by hand.'

      - alert: TollgateProviderSlow
        expr: max by (job, provider, model) (tollgate_llm_slow) > 0
        for: 30s
        keep_firing_for: 1m
        labels: {severity: warning, rule: provider_slow, signal: provider_slow}
        annotations:
          runbook_url: docs/operations/runbook.md#provider_slow
          summary: 'Model {{ $labels.model }} of the AI provider {{ $labels.provider }} is slow'
          description: Calls of {{ $labels.job }} to it take much longer than they usually do.
          action: >-
            `tollgate stats --llm` shows since when and by how much. Look at the provider's status page; a route with another provider
            takes its calls over.

      - alert: TollgateQueueStuck
        expr: max by (job, queue) (tollgate_jobs_stuck_seconds) > 300
        keep_firing_for: 1m
        labels: {severity: error, rule: queue_stuck, signal: queue_stuck}
        annotations:
          runbook_url: docs/operations/runbook.md#queue_stuck
          summary: 'Queue {{ $labels.queue }} of {{ $labels.job }} is stuck'
          description: Messages have waited for more than five minutes while none was run.
          action: >-
            `tollgate workers {{ $labels.queue }}` shows who runs it, and `/v1/workers/{id}/logs` what they wait for: a limit, or a provider
            that fails.

      - alert: TollgateDeadLetters
        expr: sum by (job, queue) (increase(tollgate_jobs_failed_total[1m])) > 10
        keep_firing_for: 1m
        labels: {severity: warning, rule: dead_letters, signal: dead_letters}
        annotations:
          runbook_url: docs/operations/runbook.md#dead_letters
          summary: 'Messages of queue {{ $labels.queue }} of {{ $labels.job }} fail'
          description: More than ten a minute have failed at their last attempt.
          action: >-
            `GET /v1/queues/{{ $labels.queue }}/dead` says why. When the cause is mended, `POST …/dead/redrive` runs them again.

      - alert: TollgateWorkersAway
        expr: max by (job, queue) (tollgate_jobs_workers_away) > 0
        for: 1m
        keep_firing_for: 1m
        labels: {severity: error, rule: workers_away, signal: workers_away}
        annotations:
          runbook_url: docs/operations/runbook.md#workers_away
          summary: 'Queue {{ $labels.queue }} of {{ $labels.job }} has no workers'
          description: Messages wait, and no worker of the queue is alive.
          action: '`tollgate workers {{ $labels.queue }}` shows how many there should be, and changes that.'

  # The built-in rule adds up how far an endpoint's rate is above its mean, in standard deviations, less a slack of two: a cumulative sum.
  # So does this one: it reads its own last value, so its interval belongs to it. What differs: the mean and the deviation are those of
  # the last two hours, where the built-in ones forget half in an hour, and rates are of 20 s, so that there are always two scrapes.
  - name: tollgate_usage
    interval: 10s
    rules:
      - record: job_endpoint:tollgate_endpoint_requests:rate20s
        expr: sum by (job, endpoint) (rate(tollgate_endpoint_requests_total[20s]))
      - record: job_endpoint:tollgate_endpoint_requests:mean2h
        expr: avg_over_time(job_endpoint:tollgate_endpoint_requests:rate20s[2h])
      # At least a tenth of the mean, and one request a second: a rate that was constant is not unusual when it is one more.
      - record: job_endpoint:tollgate_endpoint_requests:deviation2h
        expr: |
          clamp_min(
            stddev_over_time(job_endpoint:tollgate_endpoint_requests:rate20s[2h])
              > 0.1 * job_endpoint:tollgate_endpoint_requests:mean2h
              or 0.1 * job_endpoint:tollgate_endpoint_requests:mean2h,
            1)
      # One value adds at most 8, so that a single one is no spike; the sum is at most 40, so that it is over soon. Learns for half an hour.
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
      - alert: TollgateUsageSpike
        expr: job_endpoint:tollgate_usage_spike:sum > 20
        keep_firing_for: 1m
        labels: {severity: warning, rule: usage_spike, signal: usage_spike}
        annotations:
          runbook_url: docs/operations/runbook.md#usage_spike
          summary: 'Endpoint {{ $labels.endpoint }} of {{ $labels.job }} is asked far more than usual'
          description: Its rate has been well above that of the last two hours for a while.
          action: See on the dashboard which endpoint and since when. A release or a campaign explains it, or a client has gone wild.
