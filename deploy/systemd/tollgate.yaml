# Configuration of tollgate.service. `systemctl reload tollgate` applies changes, or logs why it cannot.
#
# Every user can read this file. Put secrets into /etc/tollgate/credentials/NAME, refer to them as
# /run/credentials/tollgate.service/secret_NAME, and restart the service.

# On any other address than loopback, clients need a token. The first one is then in /var/lib/tollgate/admin.token.
http: 127.0.0.1:8080

# Tiers: matched by the label `tier`, one bucket per `user`.
rate_limits:
  basic: {requests_per_minute: 100, burst_limit: 20}
  pro: {requests_per_minute: 500, burst_limit: 100}
  enterprise: {requests_per_minute: 1000, burst_limit: 200}

# Additional limits.
#limits:
#  - {name: search, match: {endpoint: search}, by: [user], rate: 5, per: 1s, burst_limit: 10}

# Cluster settings: identical on all machines, except for `node` and `zone`. Generate the key with `openssl rand -hex 32`.
# Founders start without data: stop the service and run `systemctl clean --what=state tollgate` first.
#cluster:
#  node: 1
#  zone: a
#  peer: 0.0.0.0:9101  # "[::]:9101" for IPv6
#  nodes: {1: "a.example.com:9101", 2: "b.example.com:9101", 3: "c.example.com:9101"}
#  key_file: /run/credentials/tollgate.service/secret_cluster.key

# TLS for clients.
#tls:
#  cert_file: /run/credentials/tollgate.service/secret_tls.crt
#  key_file: /run/credentials/tollgate.service/secret_tls.key

# The master key encrypts full backups and the API keys of LLM providers, and neither works without it. Write the output
# of `openssl rand -hex 32` to /etc/tollgate/credentials/master.key, and keep a copy elsewhere. Use the same key on all
# machines. That file is the default.
#secrets:
#  master_key_file: /run/credentials/tollgate.service/secret_master.key
