# Configuration of all three nodes, for both compose files.
cluster:
  peer: 0.0.0.0:9101
  nodes: {1: "tollgate-1:9101", 2: "tollgate-2:9101", 3: "tollgate-3:9101"}
  key_file: /keys/cluster.key
secrets:
  master_key_file: /keys/master.key
  first_tokens: /keys

# The Redis protocol, and Envoy's rate limit service with the rules in ../envoy/rules. Delete a line to disable it.
resp: 0.0.0.0:6380
rls: {address: "0.0.0.0:8081", config: /etc/tollgate/rls}

# Tiers: matched by the label `tier`, one bucket per `user`.
rate_limits:
  basic: {requests_per_minute: 100, burst_limit: 20}
  pro: {requests_per_minute: 500, burst_limit: 100}
  enterprise: {requests_per_minute: 1000, burst_limit: 200}
