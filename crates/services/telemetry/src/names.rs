//! Names and help texts of all metrics that a node exports.

/// A metric's name and help text.
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
}

const fn metric(name: &'static str, help: &'static str) -> Metric {
    Metric { name, help }
}

// These names must match the legacy systems exactly.
pub(crate) const LEGACY_TOKENS_CONSUMED: Metric = metric(
    "rate_limiter_tokens_consumed",
    "Units admitted, by the request's `tier` label. Legacy name of `tollgate_tokens_consumed_total`.",
);
pub(crate) const LEGACY_BREACHES: Metric = metric(
    "rate_limiter_breaches",
    "Requests denied, by the request's `tier` label. Legacy name of `tollgate_breaches_total`.",
);
pub(crate) const LEGACY_REDIS_LATENCY: Metric = metric(
    "redis_operation_latency_ms",
    "Latency of the last Redis operation in milliseconds, or 0 without Redis. Legacy form of \
     `tollgate_redis_latency_seconds`.",
);

pub(crate) const TOKENS_CONSUMED: Metric = metric(
    "tollgate_tokens_consumed_total",
    "Units admitted, by the request's `tier` label. Tiers that no limit names count as `other`.",
);
pub(crate) const BREACHES: Metric = metric(
    "tollgate_breaches_total",
    "Requests denied, by the request's `tier` label. Tiers that no limit names count as `other`.",
);
pub(crate) const REDIS_LATENCY: Metric =
    metric("tollgate_redis_latency_seconds", "Latency of the last Redis operation, or 0 without Redis.");
pub(crate) const REQUESTS: Metric = metric(
    "tollgate_requests_total",
    "Rate limit requests by outcome: `allowed`, `denied` (over a limit), `counted` (a step on counters, whose client \
     decides), `never_fits` (the cost exceeds a limit's capacity, or too many limits match), `no_room` (no capacity \
     for new buckets), `overloaded` (full queue, timeout or contention), `unavailable` (no shard leader, or the node \
     is stopping) or `invalid` (malformed request).",
);
pub(crate) const SHADOW_DENIALS: Metric =
    metric("tollgate_shadow_denials_total", "Requests that a shadow limit would have denied.");
pub(crate) const SLICED_REQUESTS: Metric =
    metric("tollgate_sliced_requests_total", "Requests granted to clients in advance as slices, whether used or not.");
pub(crate) const DEGRADED: Metric = metric(
    "tollgate_degraded_total",
    "Requests decided or rejected according to `on_unavailable` because their shard could not decide them.",
);
pub(crate) const DECISION_SECONDS: Metric = metric(
    "tollgate_decision_seconds",
    "Time from parsing a request to deciding it, including queueing. It also covers steps on counters.",
);
pub(crate) const ENDPOINT_REQUESTS: Metric = metric(
    "tollgate_endpoint_requests_total",
    "Rate limit requests by endpoint and outcome: `allowed`, `denied` or `failed` (the node could not decide). \
     Endpoints that no limit names count as `other`. Steps on counters have the endpoint `(counters)`, and are \
     `counted` or `failed`.",
);
pub(crate) const ENDPOINT_DECISION_SECONDS: Metric = metric(
    "tollgate_endpoint_decision_seconds",
    "Time from parsing a request to deciding it, including queueing, by endpoint.",
);
pub(crate) const LABEL_VALUES_FOLDED: Metric = metric(
    "tollgate_label_values_folded_total",
    "Peak number of `tier` or `endpoint` values counted as `other` because the label already has 200 values.",
);
pub(crate) const SAMPLES_DROPPED: Metric = metric(
    "tollgate_samples_dropped_total",
    "Per-second metric samples dropped because an internal consumer fell behind, by subscriber: `alerts`, \
     `analytics` or `lanes`.",
);
pub(crate) const FORWARDED: Metric =
    metric("tollgate_forwarded_total", "Requests forwarded to a shard leader on another node.");
pub(crate) const DENIAL_CACHE_HITS: Metric = metric(
    "tollgate_denial_cache_hits_total",
    "Requests denied from this node's denial cache, without contacting the shard leader.",
);
pub(crate) const COMMITS: Metric = metric(
    "tollgate_commits_total",
    "Commands that this node committed as a shard leader. Shards of one group share log entries.",
);
pub(crate) const COMMIT_SECONDS: Metric =
    metric("tollgate_commit_seconds", "Time from proposing a shard's Raft log entry to committing it.");
pub(crate) const BUCKETS: Metric =
    metric("tollgate_buckets", "Buckets of the shards that this node leads, and of its local fallback.");
pub(crate) const BUCKET_BYTES: Metric =
    metric("tollgate_bucket_bytes", "Estimated memory usage that counts against `max_memory`.");
pub(crate) const NO_ROOM: Metric =
    metric("tollgate_no_room", "1 while this node is at `max_buckets`, `max_memory` or `inline_limits`, otherwise 0.");
pub(crate) const PAUSED: Metric = metric(
    "tollgate_cluster_paused",
    "1 if the cluster was restored from a backup, and runs no jobs and sends no alerts until it is resumed.",
);
pub(crate) const LAST_BACKUP: Metric = metric(
    "tollgate_last_backup_timestamp_seconds",
    "Unix time at which the cluster's latest full backup began, or 0 if it has none.",
);
pub(crate) const LIMITS: Metric = metric("tollgate_limits", "Number of active limits.");
pub(crate) const SHARDS_LED: Metric = metric("tollgate_shards_led", "Shards that this node leads.");
pub(crate) const TAKEOVERS: Metric =
    metric("tollgate_takeovers_total", "Times that this node became the leader of a shard.");
pub(crate) const SHARD_MOVES: Metric =
    metric("tollgate_shard_moves_total", "Shards that this node moved to another Raft group.");
pub(crate) const CLOCKS_LATE: Metric = metric(
    "tollgate_clocks_late_total",
    "Shard takeovers where the new leader could not determine the elapsed time. Buckets do not refill for that gap.",
);
pub(crate) const ACTOR_RESTARTS: Metric = metric(
    "tollgate_actor_restarts_total",
    "Internal tasks (actors) restarted after a failure. A restart indicates a bug.",
);
pub(crate) const GROUPS_FAILED: Metric = metric(
    "tollgate_groups_failed_total",
    "Raft groups that stopped permanently on this node because its disk failed.",
);
pub(crate) const SNAPSHOTS: Metric = metric("tollgate_snapshots_total", "Raft snapshots saved.");
pub(crate) const STORE_HEALTHY: Metric = metric("tollgate_store_healthy", "1 while disk writes succeed, otherwise 0.");
pub(crate) const SNAPSHOT_BYTES: Metric =
    metric("tollgate_snapshot_bytes", "Size of the most recently saved Raft snapshot.");
pub(crate) const STORE_WRITE_SECONDS: Metric =
    metric("tollgate_store_write_seconds", "Time to write Raft log entries durably to disk.");
pub(crate) const DISK_FILL: Metric = metric(
    "tollgate_disk_fill_ratio",
    "Used fraction of the data directory's file system, from 0 to 1. Also 0 if unknown.",
);
pub(crate) const SHARDS_LEADERLESS: Metric =
    metric("tollgate_shards_leaderless", "Shards with no leader known to this node.");
pub(crate) const RAFT_TERM: Metric =
    metric("tollgate_raft_term", "Raft term of the metadata group, which stores the limits.");
pub(crate) const RAFT_LEADER: Metric =
    metric("tollgate_raft_leader", "1 while this node leads the metadata group, otherwise 0.");
pub(crate) const NODES: Metric = metric("tollgate_nodes", "Nodes in the cluster, including this one.");
pub(crate) const ROUND_TRIP: Metric =
    metric("tollgate_round_trip_seconds", "Measured round trip to this node's farthest peer; 0 without peers.");
pub(crate) const DEADLINE: Metric = metric(
    "tollgate_deadline_seconds",
    "Maximum time that a request currently waits for a shard without a reachable quorum.",
);
pub(crate) const NODES_ALIVE: Metric =
    metric("tollgate_nodes_alive", "Nodes that this node has seen alive within the last second.");

// Metrics of optional components. They stay at 0 if the component is absent.
pub(crate) const BATCHES: Metric = metric(
    "tollgate_batches_total",
    "Batches by outcome: `successful` (all items were granted and succeeded), `partial` (some) or `failed` (none). \
     Each report counts as a batch. Without a report for 5 s, granted items count as succeeded.",
);
pub(crate) const BATCH_ITEMS: Metric =
    metric("tollgate_batch_items_total", "Batch items by reported outcome: `succeeded`, `failed` or `throttled`.");
pub(crate) const BATCH_SIZE: Metric = metric("tollgate_batch_size", "Items granted per `acquire_batch` request.");
pub(crate) const BATCH_UTILIZATION: Metric = metric(
    "tollgate_batch_utilization_ratio",
    "Fraction of items granted in the last `acquire_batch` request, from 0 to 1.",
);
pub(crate) const QUEUE_LENGTH: Metric =
    metric("tollgate_queue_length", "Requests waiting in this node's fullest request queue.");
pub(crate) const QUEUE_LIMIT: Metric = metric("tollgate_queue_limit", "Capacity of this node's fullest request queue.");
pub(crate) const BREAKER_STATE: Metric =
    metric("tollgate_breaker_state", "Worst state among this node's circuit breakers: 0 closed, 1 half-open, 2 open.");
pub(crate) const BREAKER_TRIPS: Metric =
    metric("tollgate_breaker_trips_total", "Times that a circuit breaker on this node opened.");
pub(crate) const MODE: Metric = metric(
    "tollgate_mode",
    "Operating mode: 0 normal, 1 reduced (adaptive limits at 50%), 2 emergency (adaptive limits at 10%).",
);
pub(crate) const FALLBACK_ACTIVE: Metric = metric(
    "tollgate_fallback_active",
    "1 while this node lacks a quorum or has returned a degraded response within the last second, otherwise 0.",
);
pub(crate) const REDIS_AVAILABLE: Metric =
    metric("tollgate_redis_available", "1 while Redis is reachable, 0 if it is unreachable or not configured.");
pub(crate) const REDIS_FAILURES: Metric = metric("tollgate_redis_failures_total", "Failed Redis operations.");
pub(crate) const REDIS_DROPPED: Metric = metric(
    "tollgate_redis_dropped_total",
    "Admitted units never written to Redis, because it was unreachable for a minute or the write buffer was full.",
);
pub(crate) const LLM_CALLS: Metric = metric(
    "tollgate_llm_calls_total",
    "LLM calls by provider, model and outcome: `answered` (the provider responded), `cached` (a response was reused), \
     `invalid` (bad request), `limited` (denied by a limit), `provider` (provider failure or open circuit breaker), \
     `timeout`, `broken_off` (interrupted response) or `abandoned` (the client disconnected). A call that fails over \
     counts at each provider that it tried.",
);
pub(crate) const LLM_TOKENS: Metric = metric(
    "tollgate_llm_tokens_total",
    "Tokens reported by LLM providers, by provider, model and kind (`input` or `output`).",
);
pub(crate) const LLM_COST: Metric = metric(
    "tollgate_llm_cost_micros_total",
    "Cost of LLM calls in millionths of a dollar, by provider and model. Covers only models with a known price.",
);
pub(crate) const LLM_ACCOUNT_PROBLEM: Metric = metric(
    "tollgate_llm_account_problem",
    "1 from a call that fails because of a provider's key or account until a call of this node succeeds, by provider \
     and cause. Otherwise the series is absent.",
);
pub(crate) const LLM_SLOW: Metric = metric(
    "tollgate_llm_slow",
    "1 while an LLM responds much more slowly than usual, otherwise 0, by provider and model.",
);
pub(crate) const JOB_MESSAGES: Metric = metric(
    "tollgate_jobs_messages",
    "Batch job messages by queue and state: `waiting`, `running` (leased to a worker) or `failed` (no attempt \
     succeeded). Reported by the queue's leader.",
);
pub(crate) const JOB_ATTEMPTS: Metric = metric(
    "tollgate_jobs_attempts_total",
    "Attempts to run batch job messages, by queue and outcome: `answered` (the call succeeded), `failed` or \
     `postponed` (a limit delayed the call).",
);
pub(crate) const JOB_FAILURES: Metric = metric(
    "tollgate_jobs_failed_total",
    "Batch job messages that failed permanently, by queue. Reported by the queue's leader.",
);
pub(crate) const JOB_STUCK: Metric = metric(
    "tollgate_jobs_stuck_seconds",
    "How long a job queue has had runnable messages without running any, by queue.",
);
pub(crate) const JOB_WORKERS_AWAY: Metric = metric(
    "tollgate_jobs_workers_away",
    "1 while a job queue has runnable messages but no live workers, otherwise 0, by queue.",
);
pub(crate) const JOB_PAUSED: Metric = metric(
    "tollgate_jobs_paused",
    "1 while messages wait for a provider's account, key or configuration, otherwise 0, by queue.",
);
pub(crate) const JOB_MESSAGE_SECONDS: Metric = metric(
    "tollgate_jobs_message_duration_seconds",
    "Time from the submission of a batch job message to the end of its final attempt, by queue.",
);
pub(crate) const JOB_ATTEMPT_SECONDS: Metric = metric(
    "tollgate_jobs_attempt_duration_seconds",
    "Duration of the attempts to run batch job messages that succeeded or failed, by queue.",
);
pub(crate) const JOB_BATCHES: Metric = metric(
    "tollgate_jobs_batches_total",
    "Batch jobs that ended, by queue and status: `completed`, `cancelled` or `expired`. Reported by the queue's leader.",
);
pub(crate) const JOB_WEBHOOKS: Metric = metric(
    "tollgate_jobs_webhook_attempts_total",
    "Attempts to deliver completion webhooks, by queue and outcome: `delivered`, `failed` (a retry follows) or \
     `given_up`.",
);
pub(crate) const PROVIDER_LIMIT_UTILIZATION: Metric = metric(
    "tollgate_provider_limit_utilization",
    "Used fraction of a provider's limit across the cluster, from 0 to 1, by provider and limit, such as `rpm`.",
);
pub(crate) const ALERTS_FIRING: Metric = metric(
    "tollgate_alerts_firing",
    "Firing alerts by severity: `info`, `warning`, `error` or `critical`. Reported by the metadata group's leader.",
);
pub(crate) const ALERT_MESSAGES: Metric = metric(
    "tollgate_alert_messages_total",
    "Attempts to deliver alert notifications, by receiver (`slack`, `pagerduty`, `email`, `webhook` or `alertmanager`) \
     and outcome: `delivered`, `later` (temporary failure) or `given_up` (permanent failure).",
);
pub(crate) const ALERT_DEAD_LETTERS: Metric = metric(
    "tollgate_alert_dead_letters_total",
    "Alert notifications that this node abandoned after a permanent rejection or a day of retries.",
);
pub(crate) const ALERT_MESSAGES_WAITING: Metric = metric(
    "tollgate_alert_messages_waiting",
    "Alert notifications waiting for delivery. Reported by the metadata group's leader.",
);
pub(crate) const ALERTS_OVERLOOKED: Metric = metric(
    "tollgate_alerts_overlooked_total",
    "Alert evaluations skipped because the rule already tracks its maximum of 10,000 alerts.",
);

pub(crate) const CONNECTIONS_OPEN: Metric =
    metric("tollgate_connections_open", "Open client connections, by protocol: `http`, `rls` or `resp`.");
pub(crate) const CONNECTIONS_ACCEPTED: Metric =
    metric("tollgate_connections_accepted_total", "Accepted client connections, by protocol.");
pub(crate) const CONNECTIONS_OVER_LIMIT: Metric = metric(
    "tollgate_connections_over_limit_total",
    "Connections that exceeded `connections.max` or `connections.max_per_address`, by protocol.",
);
pub(crate) const TLS_HANDSHAKE_FAILURES: Metric = metric(
    "tollgate_tls_handshake_failures_total",
    "Failed TLS handshakes of clients, by protocol. Connections that send nothing do not count.",
);
pub(crate) const PROTOCOL_REQUESTS: Metric = metric(
    "tollgate_protocol_requests_total",
    "Requests of gateways and Redis clients, by protocol: `forward_auth`, `rls` or `resp`.",
);
pub(crate) const PROTOCOL_ERRORS: Metric = metric(
    "tollgate_protocol_errors_total",
    "Failed requests of gateways and Redis clients, by protocol and reason: `invalid`, `unauthorized` or \
     `unavailable`.",
);
pub(crate) const REJECTED_COMMANDS: Metric = metric(
    "tollgate_rejected_commands_total",
    "Redis commands whose error a rate limit library may ignore, by command, reason and client. A series ends after an \
     hour without one. Beyond 32 series, and 32 of unauthorized clients, the client is `other`.",
);
pub(crate) const RLS_HITS: Metric = metric(
    "tollgate_rls_hits_total",
    "Hits of the Envoy rate limit service, by domain and rule. Rules beyond the first 1,000 count as `other`.",
);
pub(crate) const RLS_WITHIN_LIMIT: Metric =
    metric("tollgate_rls_within_limit_total", "Hits within the limit, by domain and rule.");
pub(crate) const RLS_NEAR_LIMIT: Metric =
    metric("tollgate_rls_near_limit_total", "Hits close to the limit, by domain and rule.");
pub(crate) const RLS_OVER_LIMIT: Metric =
    metric("tollgate_rls_over_limit_total", "Hits over the limit, by domain and rule.");
pub(crate) const RLS_SHADOW_MODE: Metric =
    metric("tollgate_rls_shadow_mode_total", "Hits over a limit in shadow mode, by domain and rule.");
pub(crate) const RLS_GLOBAL_SHADOW_MODE: Metric =
    metric("tollgate_rls_global_shadow_mode_total", "Requests that only `rls.shadow_mode` allowed.");
pub(crate) const RLS_DOMAIN_NOT_FOUND: Metric =
    metric("tollgate_rls_domain_not_found_total", "Descriptors that were allowed because their domain has no rules.");
pub(crate) const RLS_CONFIG_LOAD_SUCCESS: Metric =
    metric("tollgate_rls_config_load_success_total", "Successful loads of the rules in `rls.config`.");
pub(crate) const RLS_CONFIG_LOAD_ERROR: Metric =
    metric("tollgate_rls_config_load_error_total", "Failed reloads of the rules in `rls.config`.");
pub(crate) const RLS_CONFIG_STALE: Metric = metric(
    "tollgate_rls_config_stale",
    "1 if the last reload of `rls.config` failed and earlier rules are in effect, otherwise 0.",
);

// These names and their labels must match the default Prometheus mapping of envoyproxy/ratelimit.
pub(crate) const ENVOY_HITS: Metric =
    metric("ratelimit_service_rate_limit_total_hits", "envoyproxy/ratelimit's form of `tollgate_rls_hits_total`.");
pub(crate) const ENVOY_WITHIN_LIMIT: Metric = metric(
    "ratelimit_service_rate_limit_within_limit",
    "envoyproxy/ratelimit's form of `tollgate_rls_within_limit_total`.",
);
pub(crate) const ENVOY_NEAR_LIMIT: Metric = metric(
    "ratelimit_service_rate_limit_near_limit",
    "envoyproxy/ratelimit's form of `tollgate_rls_near_limit_total`.",
);
pub(crate) const ENVOY_OVER_LIMIT: Metric = metric(
    "ratelimit_service_rate_limit_over_limit",
    "envoyproxy/ratelimit's form of `tollgate_rls_over_limit_total`.",
);
pub(crate) const ENVOY_SHADOW_MODE: Metric = metric(
    "ratelimit_service_rate_limit_shadow_mode",
    "envoyproxy/ratelimit's form of `tollgate_rls_shadow_mode_total`.",
);
pub(crate) const ENVOY_CONFIG_LOAD_SUCCESS: Metric = metric(
    "ratelimit_service_config_load_success",
    "envoyproxy/ratelimit's name of `tollgate_rls_config_load_success_total`.",
);
pub(crate) const ENVOY_CONFIG_LOAD_ERROR: Metric = metric(
    "ratelimit_service_config_load_error",
    "envoyproxy/ratelimit's name of `tollgate_rls_config_load_error_total`.",
);
pub(crate) const ENVOY_REQUESTS: Metric =
    metric("ratelimit_service_total_requests", "gRPC calls of `ShouldRateLimit`, as envoyproxy/ratelimit counts them.");
pub(crate) const ENVOY_RESPONSE_SECONDS: Metric = metric(
    "ratelimit_service_response_time_seconds",
    "Duration of the gRPC calls of `ShouldRateLimit`, as envoyproxy/ratelimit measures it.",
);
pub(crate) const ENVOY_ERRORS: Metric = metric(
    "ratelimit_service_should_rate_limit_error",
    "Failed requests under envoyproxy/ratelimit's types: `redis_error` (the node could not decide) or `service_error` \
     (the request was invalid or unauthorized).",
);

// The standard Prometheus process metrics.
pub(crate) const PROCESS_CPU: Metric =
    metric("tollgate_process_cpu_seconds_total", "User and system CPU time of the process, in seconds.");
pub(crate) const PROCESS_RESIDENT: Metric =
    metric("tollgate_process_resident_memory_bytes", "Resident memory size of the process.");
pub(crate) const PROCESS_VIRTUAL: Metric =
    metric("tollgate_process_virtual_memory_bytes", "Virtual memory size of the process.");
pub(crate) const PROCESS_OPEN_FDS: Metric = metric("tollgate_process_open_fds", "Number of open file descriptors.");
pub(crate) const PROCESS_MAX_FDS: Metric =
    metric("tollgate_process_max_fds", "Maximum number of open file descriptors.");
pub(crate) const PROCESS_THREADS: Metric = metric("tollgate_process_threads", "Number of threads in the process.");
pub(crate) const PROCESS_START: Metric =
    metric("tollgate_process_start_time_seconds", "Start time of the process, in seconds since the Unix epoch.");
