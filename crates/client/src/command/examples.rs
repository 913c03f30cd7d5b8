//! Examples in the help texts of the commands.

pub(super) const ACQUIRE_EXAMPLES: &str = "\
Examples:
  tollgate acquire search
  tollgate acquire users/list --label user=42 --label tier=pro --cost 5
  tollgate acquire reports --wait-ms 2000 && ./make-report

Exit code: 0 allowed, 1 denied, 2 error";

pub(super) const PEEK_EXAMPLES: &str = "\
Examples:
  tollgate peek search --label user=42
  tollgate peek search --label user=42 --json

Exit code: 0 would be allowed, 1 would be denied, 2 error";

pub(super) const RESERVE_EXAMPLES: &str = "\
Examples:
  tollgate reserve completions --label user=42 --cost 4000
  tollgate settle 3-9f2c --actual 1250

Exit code: 0 allowed, 1 denied, 2 error";

pub(super) const SETTLE_EXAMPLES: &str = "\
Examples:
  tollgate settle 3-9f2c --actual 1250
  tollgate settle 3-9f2c --actual 0

Exit code: 0 settled, 2 error";

pub(super) const LIMITS_EXAMPLES: &str = "\
Examples:
  tollgate limits
  tollgate limits get search > search.yaml
  tollgate limits put search.yaml
  echo '{name: search, by: [user], rate: 5, per: 1s}' | tollgate limits put -
  tollgate limits delete search";

pub(super) const BUCKETS_EXAMPLES: &str = "\
Examples:
  tollgate buckets get search --label user=42
  tollgate buckets reset search --label user=42 --prefix shop";

pub(super) const CLUSTER_EXAMPLES: &str = "\
Examples:
  tollgate cluster
  tollgate cluster --json
  (umask 077 && tollgate cluster token > join.token)    # then, on another machine:
  tollgate serve --node 4 --peer 10.0.0.4:9101 --join 10.0.0.1:9101 --join-token-file join.token
  tollgate cluster drain 2 && systemctl --host node-2 restart tollgate && tollgate cluster undrain 2
  tollgate cluster remove 3
  tollgate cluster prune --keep 3

Exit code: 0 ready or done, 1 the node that was asked is not ready, 2 error";

pub(super) const TOKENS_EXAMPLES: &str = "\
Examples:
  tollgate tokens create --name admin --scope admin --url unix:tollgate-data/admin.sock   the first, on the node's machine
  export TOLLGATE_TOKEN=tg_…                                                              for all commands from then on
  tollgate tokens create --name ci --scope acquire --prefix app --expires 90d
  tollgate tokens revoke 4kYb1xQz7LmN

Exit code: 0 done, 2 error";

pub(super) const PROVIDERS_EXAMPLES: &str = "\
Examples:
  tollgate providers
  tollgate providers add openai --api-key-file openai.key --rpm 500 --tpm 90000
  tollgate providers add local --base-url http://10.0.0.9:8000/v1 --model llama=meta-llama/Llama-3.3-70B
  tollgate providers remove local

Exit code: 0 done, 2 error";

pub(super) const ROUTES_EXAMPLES: &str = "\
Examples:
  tollgate routes
  tollgate routes put chat --provider openai --provider azure:1 --on-limit fallback
  tollgate routes remove chat

Exit code: 0 done, 2 error";

pub(super) const QUEUES_EXAMPLES: &str = "\
Examples:
  tollgate queues
  tollgate queues create mail --model gpt-4o-mini --workers 2
  tollgate queues pause mail

Exit code: 0 done, 2 error";

pub(super) const WORKERS_EXAMPLES: &str = "\
Examples:
  tollgate workers mail
  tollgate workers mail --per-node 4

Exit code: 0 done, 2 error";

pub(super) const BATCHES_EXAMPLES: &str = "\
Examples:
  tollgate batches
  tollgate batches submit prompts.jsonl --queue mail --output results.csv
  tollgate batches results batch_01f3… --format jsonl > results.jsonl
  tollgate batches retry batch_01f3…

Exit code: 0 done, 1 some messages did not succeed, 2 error";

pub(super) const SECRETS_EXAMPLES: &str = "\
Examples:
  tollgate secrets rotate      once each node has a new master key in the first line of its file, and the older one in the second

Exit code: 0 done, 2 error";

pub(super) const AUDIT_EXAMPLES: &str = "\
Examples:
  tollgate audit
  tollgate audit --last 1000 --json      with each limit before and after

Exit code: 0 done, 2 error";

pub(super) const ALERTS_EXAMPLES: &str = "\
Examples:
  tollgate alerts
  tollgate alerts test --receiver slack
  tollgate alerts silence rule=disk_full node=2 --for 2h --comment 'the new disk comes at noon'
  tollgate alerts silences
  tollgate alerts unsilence 17
  tollgate alerts explain limiter_failing --label node=2

Exit code: 0 nothing fires, or done; 1 something fires that is not silenced; 2 error";

pub(super) const REDIS_EXAMPLES: &str = "\
Examples:
  tollgate redis import --dry-run
  tollgate redis import --fix-tz
  tollgate redis import --keys 'rate_limit:{user}:{window}' --label tier=pro
  tollgate redis import --keys 'tokens:{user}'
  tollgate redis restore

Exit code: 0 all that counts is charged, 1 some is not, 2 error";

pub(super) const STATS_EXAMPLES: &str = "\
Examples:
  tollgate stats
  tollgate stats search
  tollgate stats --llm
  tollgate stats --json | jq '.windows.\"1m\".latency_ms.p99'

Exit code: 0 shown, 2 error";

pub(super) const ANALYTICS_EXAMPLES: &str = "\
Examples:
  tollgate analytics
  tollgate analytics --since 7d --output report.json
  tollgate analytics --output report.csv

Exit code: 0 of all nodes, 1 some did not answer, 2 error";

pub(super) const MODE_EXAMPLES: &str = "\
Examples:
  tollgate mode
  tollgate mode emergency --for 10m
  tollgate mode normal --for 0s                     the rules decide again

Exit code: 0 normal, or done; 1 reduced or emergency; 2 error";

pub(super) const SIZING_EXAMPLES: &str = "\
Examples:
  tollgate sizing freeze
  tollgate sizing adapt

Exit code: 0 done, 2 error";

pub(super) const HEALTH_EXAMPLES: &str = "\
Examples:
  tollgate health
  tollgate health --ready --url unix:/var/lib/tollgate/admin.sock
  tollgate health --url http://10.0.0.7:8080 --json

Exit code: 0 serving, 1 not able to serve, 2 error";

pub(super) const DRAIN_EXAMPLES: &str = "\
Examples:
  tollgate drain --linger 5s --url unix:/var/lib/tollgate/admin.sock

The node goes on answering, and leads again after a restart. `tollgate cluster drain` outlasts restarts.";

pub(super) const BACKUP_EXAMPLES: &str = "\
Examples:
  tollgate backup tollgate.backup.json
  tollgate backup --url unix:/var/lib/tollgate/admin.sock | gzip > tollgate.backup.json.gz

A backup brings back definitions: after the loss of a whole cluster, or a deletion by mistake.
It holds no buckets and no jobs. A node that has lost its disk needs none: remove it and join it again.
Never put an older copy of a data directory back: the node would forget votes and spent units.";

pub(super) const RESTORE_EXAMPLES: &str = "\
Examples:
  tollgate restore tollgate.backup.json
  tollgate restore --replace tollgate.backup.json    # into a new cluster, over its default limits

It deletes nothing, and can be repeated. Keys of providers need the master key that the cluster had.";
