# The generated traffic continues after the user creates an admin token.
auth: none
# The storage would report the final deletion of its directory as a failure.
log: error,tollgate_storage::disk::shared=off
cluster: {shards: 4, deadline: 5s}
jobs: {groups: 1, max_in_flight: 4}
llm: {retention: 1h, cache_mb: 8, drain_timeout: 0s}
queue: {latency: 1s, max_batch_size: 200}
alerts:
  rules:
    breaches: {for: 0s}
