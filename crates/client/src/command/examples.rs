//! The examples in the help of each command. A subcommand's help shows the lines that call it.

pub(super) const ACQUIRE_EXAMPLES: &str = "\
Examples:
  tollgate acquire search
  tollgate acquire users/list --label user=42 --label tier=pro --cost 5
  tollgate acquire search --label user=42 --explain
  tollgate acquire reports --wait-ms 2000 && ./make-report

Exit code: 0 allowed, 1 denied, 2 error";

pub(super) const PEEK_EXAMPLES: &str = "\
Examples:
  tollgate peek search --label user=42
  tollgate peek search --label user=42 --label tier=pro --explain
  tollgate peek llm/chat/completions --label team=search --unit tokens

Exit code: 0 would be allowed, 1 would be denied, 2 error";

pub(super) const RESERVE_EXAMPLES: &str = "\
Examples:
  tollgate reserve completions --label user=42 --costs tokens=4000
  tollgate settle \"$RESERVATION\" --actuals tokens=1250

Exit code: 0 allowed, 1 denied, 2 error";

pub(super) const SETTLE_EXAMPLES: &str = "\
Examples:
  tollgate settle \"$RESERVATION\" --actuals tokens=1250
  tollgate settle \"$RESERVATION\" --actual 0  # refund the reserved requests

Exit code: 0 success, 2 error";

pub(super) const LIMITS_EXAMPLES: &str = "\
Examples:
  tollgate limits list
  tollgate limits get search > search.yaml
  tollgate limits put search.yaml
  echo '{name: search, by: [user], rate: 5, per: 1s}' | tollgate limits put -
  tollgate limits put --replace search.yaml
  tollgate limits delete search";

pub(super) const BUCKETS_EXAMPLES: &str = "\
Examples:
  tollgate buckets get search --label user=42
  tollgate buckets reset search --label user=42 --prefix shop
  tollgate buckets set search 100 --label user=42
  tollgate buckets adjust search-cost -2500000  # free $2.50
  tollgate buckets grant monthly 500 --label customer=ann --id INV-1042
  tollgate buckets reconcile search-cost --dry-run";

pub(super) const COUNTERS_EXAMPLES: &str = "\
Examples:
  tollgate counters list
  tollgate counters get rl:mallory
  tollgate counters get --endpoint login --label user=ann
  tollgate counters delete rl:mallory
  tollgate counters delete rl:mallory --database 3 --prefix shop --label team=red
  tollgate counters delete --id 9f86d081884c7d65
  tollgate counters prune --dry-run
  tollgate counters prune --outliving 30d --database 3

Exit code: 0 success, 2 error or no such counter";

pub(super) const CLUSTER_EXAMPLES: &str = "\
Examples:
  tollgate cluster show
  (umask 077 && tollgate cluster token > join.token)
  tollgate serve --node 4 --peer 10.0.0.4:9101 --join 10.0.0.1:9101 --join-token-file join.token  # on the new node
  tollgate cluster add 5 10.0.0.5:9101
  tollgate cluster wait --timeout 10m  # after you add, replace or restart a node
  tollgate cluster drain 2  # before you restart node 2
  tollgate cluster undrain 2  # after the restart
  tollgate cluster finalize  # after the last node is upgraded
  tollgate cluster resume  # after a restore, once the original cluster is gone
  tollgate cluster replication 5
  tollgate cluster remove 3
  tollgate cluster prune --keep 3 --dry-run

Exit code: 0 success, 1 the node at --url is not ready or `wait` has timed out, 2 error";

pub(super) const TOKENS_EXAMPLES: &str = "\
Examples:
  tollgate tokens create --name admin --scope admin --url unix:tollgate-data/admin.sock  # needs no token
  tollgate tokens create --name ci --scope acquire --expires 90d
  tollgate tokens list
  tollgate tokens revoke 4kYb1xQz7LmN

A node on a network address saves the first admin token as admin.token in its data directory. On loopback, the first
admin token that you create ends anonymous access. Pass a token to later commands in TOLLGATE_TOKEN.

Exit code: 0 success, 2 error";

pub(super) const PROVIDERS_EXAMPLES: &str = "\
Examples:
  tollgate providers list
  tollgate providers add openai --api-key-file openai.key --rpm 500 --tpm 90000
  tollgate providers add local --base-url http://10.0.0.9:8000/v1 --model llama=meta-llama/Llama-3.3-70B
  tollgate providers add gemini --api-key-file gemini.key --proxy http://10.0.0.2:3128 --price 'gemma-*=0,0'
  tollgate providers remove local

Exit code: 0 success, 2 error";

pub(super) const ROUTES_EXAMPLES: &str = "\
Examples:
  tollgate routes list
  tollgate routes put chat --provider openai --provider azure:1 --on-limit fallback
  tollgate routes put smart --provider openai/gpt-5 --provider anthropic/claude-sonnet-4-5:1 --translate
  tollgate routes remove chat

Exit code: 0 success, 2 error";

pub(super) const QUEUES_EXAMPLES: &str = "\
Examples:
  tollgate queues list
  tollgate queues create mail --model gpt-4o-mini --workers 2
  tollgate queues update mail --system-prompt 'Be brief.' --max-tokens 200
  tollgate queues pause mail
  tollgate queues resume mail
  tollgate queues drain mail
  tollgate queues clear mail
  tollgate queues delete mail

Exit code: 0 success, 2 error";

pub(super) const WORKERS_EXAMPLES: &str = "\
Examples:
  tollgate workers mail
  tollgate workers mail --per-node 4

Exit code: 0 success, 2 error";

pub(super) const BATCHES_EXAMPLES: &str = "\
Examples:
  tollgate batches submit prompts.jsonl --queue mail --output results.csv
  tollgate batches submit reviews.xlsx --queue mail --prompt 'Summarise {text}' --dry-run
  tollgate batches submit reviews.csv --queue mail --column text --max-tokens 200 --max-cost 5
  tollgate batches list
  tollgate batches show \"$BATCH\"
  tollgate batches results \"$BATCH\" --format jsonl > results.jsonl
  tollgate batches results \"$BATCH\" --output results.xlsx --keep-columns
  tollgate batches watch \"$BATCH\" --output results.csv
  tollgate batches resume \"$BATCH\" --max-cost 10 --wait
  tollgate batches retry \"$BATCH\"
  tollgate batches cancel \"$BATCH\"
  tollgate batches delete \"$BATCH\"

Exit code: 0 success, 1 some messages did not succeed, 2 error";

pub(super) const SECRETS_EXAMPLES: &str = "\
Examples:
  tollgate secrets rotate

First put the new master key in the first line of each node's key file, and the old key in the second.

Exit code: 0 success, 2 error";

pub(super) const AUDIT_EXAMPLES: &str = "\
Examples:
  tollgate audit
  tollgate audit --last 1000 --json  # includes each limit before and after a change

Exit code: 0 success, 2 error";

pub(super) const ALERTS_EXAMPLES: &str = "\
Examples:
  tollgate alerts list
  tollgate alerts test --receiver slack
  tollgate alerts silence rule=breaches --for 2h --comment 'load test'
  tollgate alerts silences
  tollgate alerts unsilence 17
  tollgate alerts explain limiter_failing --label node=2

Exit code: 0 success, 1 an alert is firing and not silenced, 2 error";

pub(super) const REDIS_EXAMPLES: &str = "\
Examples:
  tollgate redis import --dry-run
  tollgate redis import --fix-tz
  tollgate redis import --keys 'rate_limit:{user}:{window}' --label tier=pro
  tollgate redis import --keys 'tokens:{user}'
  tollgate redis restore

Exit code: 0 all usage was imported, 1 some was not, 2 error";

pub(super) const STATS_EXAMPLES: &str = "\
Examples:
  tollgate stats
  tollgate stats search
  tollgate stats --llm
  tollgate stats --json | jq '.windows.\"1m\".latency_ms.p99'

Exit code: 0 success, 2 error";

pub(super) const ANALYTICS_EXAMPLES: &str = "\
Examples:
  tollgate analytics
  tollgate analytics --since 7d --output report.json
  tollgate analytics --output report.csv

Exit code: 0 success, 1 some nodes did not respond, 2 error";

pub(super) const MODE_EXAMPLES: &str = "\
Examples:
  tollgate mode
  tollgate mode emergency --for 10m
  tollgate mode normal --for 0s  # return to automatic mode changes

Exit code: 0 success, 1 the mode shown is reduced or emergency, 2 error";

pub(super) const SIZING_EXAMPLES: &str = "\
Examples:
  tollgate sizing freeze
  tollgate sizing adapt

Exit code: 0 success, 2 error";

pub(super) const HEALTH_EXAMPLES: &str = "\
Examples:
  tollgate health
  tollgate health --ready --url unix:/var/lib/tollgate/admin.sock
  tollgate health --url http://10.0.0.7:8080 --json

Exit code: 0 serving, 1 unable to serve, 2 error";

pub(super) const DRAIN_EXAMPLES: &str = "\
Examples:
  tollgate drain --linger 5s --url unix:/var/lib/tollgate/admin.sock

The node keeps serving requests, and leads shards again after a restart.
`tollgate cluster drain` persists across restarts.";

pub(super) const BACKUP_EXAMPLES: &str = "\
Examples:
  tollgate backup --full tollgate.backup
  tollgate backup --full --keep 7 /var/backups/tollgate  # a directory: name the file by its time
  tollgate backup --verify tollgate.backup --config tollgate.yaml
  tollgate backup tollgate.backup.json  # definitions only
  tollgate backup --url unix:/var/lib/tollgate/admin.sock | gzip > tollgate.backup.json.gz

A full backup also has usage, spend and batch jobs. It is encrypted with the master key.
If one node loses its disk, remove the node and join it again instead.
Never restore an old copy of a data directory: the node would forget its votes and recent usage.";

pub(super) const RESTORE_EXAMPLES: &str = "\
Examples:
  tollgate restore tollgate.backup --data /var/lib/tollgate --config tollgate.yaml  # a full backup
  tollgate restore /var/backups/tollgate --data /var/lib/tollgate --config tollgate.yaml  # the newest one
  tollgate restore tollgate.backup.json
  tollgate restore --replace tollgate.backup.json  # also overwrites the default tiers of a new cluster

A restore deletes nothing and is safe to retry. A full backup and provider keys need the original master key.";
