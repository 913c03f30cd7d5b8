"""Configurations that together use every key and every enumerated value, and the variables with other names."""

from __future__ import annotations

from typing import Any

MODEL = {"name": "large", "context_window": 8000, "input_price": 2.5, "cached_input_price": 1.25, "output_price": 10}
CERTIFICATES = {"cert_file": "node.pem", "key_file": "node.key", "ca_file": "ca.pem"}
EVERY_SCOPE = {"anonymous": ["acquire", "read", "admin", "jobs", "llm"]}
SERVER_TLS = {"cert_file": "http.pem", "key_file": "http.key", "client_ca_file": "clients.pem"}
RULES = "domain: web\ndescriptors:\n  - key: user\n    rate_limit: {unit: year, requests_per_unit: 1}\n"
PROXY = "http://proxy.example:3128"
CONNECTION = {"ca_file": "ca.pem", "proxy": PROXY}
PRICES = """
    input output cache_read cache_write cache_write_1h batch_input batch_output audio_input audio_output image_input
    image_output characters per_image per_minute per_request per_search
"""
ALERT_METRICS = """
    error_rate queue_full circuit_trips response_time batch_failures redis_latency redis_unavailable breaches
    key_denials usage_spike degraded leaderless disk_failed disk_full node_down mode provider_slow queue_stuck
    dead_letters workers_away no_room
    budget_used queue_paused proxy_rejected backup_age command_rejected
"""
SEVERITIES = ["info", "warning", "error", "critical"]

LIMITS: list[dict[str, Any]] = [
    {
        "name": "search",
        "prefix": "app",
        "match": {"endpoint": ["search", "find/*"], "tier": "pro"},
        "unit": "tokens",
        "by": ["user"],
        "algorithm": "token_bucket",
        "rate": 5,
        "per": "1s",
        "burst_limit": 10,
        "max_debt": 5,
        "max_loss": 1,
        "scope": "global",
        "consistency": "exact",
        "on_unavailable": "local",
        "shadow": False,
        "adaptive": True,
        "source": "file",
    },
    {"name": "sliced", "requests_per_minute": 60000, "slices": {"max_share": 0.1, "ttl": "1s"}, "source": "api"},
    {
        "name": "shared",
        "algorithm": "sliding_window",
        "rate": 5,
        "per": "1m",
        "match": {"endpoint": "a"},
        "shared_strict": True,
    },
    {"name": "daily", "algorithm": "fixed_window", "rate": 9, "per": "1d", "calendar": "Europe/Berlin"},
    {"name": "smooth", "algorithm": "leaky_bucket", "rate": 9, "per": "1s", "consistency": "eventual"},
    {"name": "permits", "algorithm": "concurrency", "burst_limit": 9, "ttl": "30s", "on_unavailable": "deny"},
    {"name": "open", "requests_per_minute": 9, "on_unavailable": "allow", "source": "provider"},
    {"name": "regional", "requests_per_minute": 9, "scope": "region"},
    {"name": "everyone", "by": "user", "rate": "100/min", "except": [{"ip": "10.0.0.0/8"}, {"user": "monitor"}]},
    {"name": "paying", "match": {"plan": "paid"}, "rate": "5 per 15 minutes", "replaces": "everyone"},
    {"name": "route", "match": {"endpoint": "/users/{id}"}, "rate": 5, "per": "15 minutes", "except": {"user": "ann"}},
    {"name": "office", "match": {"ip": "192.0.2.0/24"}, "rate": "9/s", "replaces": ["everyone", "paying"]},
]

PROVIDERS: list[dict[str, Any]] = [
    {
        "id": "main",
        "kind": "openai_compatible",
        "base_url": "https://llm.example/v1",
        "api_key": "sk-fixture-0123456789",
        "models": {"large": MODEL},
        "limits": {"rpm": 500, "tpm": 90000, "itpm": 60000, "otpm": 30000, "concurrency": 8},
        "timeout_ms": 30000,
        "headers": {"x-team": "search"},
        "private": True,
        "config": {"region": "eu"},
        "prices": {"small-*": {**dict.fromkeys(PRICES.split(), 0.5), "context_window": 8000, "max_output_tokens": 900}},
        "other_models": True,
        "proxy": PROXY,
        "stream_usage": True,
        "idle_timeout_ms": 9000,
    },
    *(
        {"id": kind, "kind": kind, "base_url": "https://llm.example", "limits": {"limit": 100, "time_window": 60}}
        for kind in ["openai", "azure_openai", "anthropic", "gemini", "deepseek"]
    ),
]

ROUTES: list[dict[str, Any]] = [
    {
        "name": "chat",
        "providers": [{"id": "main", "priority": 1, "weight": 2}],
        "models": ["large", "larger"],
        "strategy": "priority",
        "on_limit": "wait",
        "attempts": 3,
        "deadline_ms": 60000,
        "jitter": "full",
        "cache": True,
        "deduplication": True,
        "larger_model": "larger",
        "hedge": True,
        "translate": True,
    },
    {"name": "alias", "providers": [{"id": "main", "model": "large"}]},
    {"name": "a", "providers": [{"id": "main"}], "strategy": "weighted", "on_limit": "fallback"},
    {"name": "b", "providers": [{"id": "main"}], "strategy": "least_loaded", "on_limit": "fail"},
    {"name": "c", "providers": [{"id": "main"}], "strategy": "lowest_cost", "jitter": "decorrelated"},
]

EMAIL = {"from": "tollgate@example.org", "to": ["ops@example.org"], "digest_at": "08:00", "time_zone": "Europe/Berlin"}

ALERTS: dict[str, Any] = {
    "error_rate_threshold": 5.5,
    "queue_full_threshold": 80.5,
    "circuit_trips_threshold": 3,
    "response_time_threshold": 500,
    "batch_failure_threshold": 10.5,
    "redis_latency_threshold": 100,
    "breaches_threshold": 100,
    "budget_threshold": 80.5,
    "runbook_url": "https://wiki.example/runbook",
    "receivers": {
        "slack": {"url": "https://slack.example/hook", **CONNECTION},
        "pagerduty": {"routing_key": "key", "url": "https://pagerduty.example", **CONNECTION},
        "email": {"smtp": "smtps://user:password@mail.example", "ca_file": "ca.pem", **EMAIL},
        "webhook": {"url": "https://hooks.example/alerts", "secret": "secret", **CONNECTION},
        "alertmanager": {"url": "https://alertmanager.example:9093", **CONNECTION},
    },
    "rules": {
        f"slow_{severity}": {
            "enabled": True,
            "metric": "redis_latency",
            "fire": 7.5,
            "clear": 5.5,
            "for": "1m",
            "keep_firing_for": 30,
            "severity": severity,
            "receivers": ["slack", "email"],
            "template": "{{ rule }}: {{ value }}",
        }
        for severity in SEVERITIES
    },
    "routes": [{"match": {"severity": "critical"}, "to": ["pagerduty"]}],
}

EVERY_KEY: dict[str, Any] = {
    "http": "127.0.0.1:8080",
    "resp": {"address": "127.0.0.1:6380", "auth": EVERY_SCOPE, "tls": SERVER_TLS},
    "rls": {
        "address": "127.0.0.1:8090",
        "auth": EVERY_SCOPE,
        "tls": SERVER_TLS,
        "quota_mode": True,
        "near_limit_ratio": 0.9,
        "config": "rules",
        "merge_domains": True,
        "shadow_mode": True,
        "response_headers": True,
        "limit_header": "X-Limit",
        "remaining_header": "X-Remaining",
        "reset_header": "X-Reset",
        "dynamic_metadata": True,
        "on_unavailable": "deny",
    },
    "forward_auth": {
        "endpoint": "site",
        "labels": {"user": "header:X-User", "a": "cookie:a", "b": "query:b", "tier": "value:basic", "c": "ip"},
    },
    "console": False,
    "batch_scheduling": True,
    "scripts": False,
    "hosts": ["tollgate.example"],
    "cors": ["https://console.example"],
    "trusted_proxies": ["10.0.0.0/8", "::1"],
    "connections": {
        "max": 900,
        "max_per_address": 90,
        "idle_timeout": 60,
        "write_timeout": "9s",
        "max_in_flight_mb": 256,
    },
    "audit": {"file": "audit.jsonl"},
    "auth": EVERY_SCOPE,
    "tls": SERVER_TLS,
    "data": "./tollgate-data",
    "cluster": {
        "name": "production",
        "node": 1,
        "peer": "127.0.0.1:9101",
        "advertise": "127.0.0.1:9101",
        "nodes": {"1": "127.0.0.1:9101", "2": "127.0.0.1:9102", "3": "127.0.0.1:9103"},
        "founded": True,
        "key_file": "cluster.key",
        "region": "eu-west-1",
        "zone": "eu-west-1a",
        "round_trip": "10ms",
        "shards": 16,
        "replication": 3,
        "horizon_lead": "2s",
        "deadline": "50ms",
        "quorum_timeout": "3s",
    },
    "max_buckets": 1000000,
    "max_memory": "512MiB",
    "inline_limits": 100,
    "rate_limits": {"basic": {"requests_per_minute": 100, "burst_limit": 20, "adaptive": True}},
    "limits": LIMITS,
    "providers": PROVIDERS,
    "routes": ROUTES,
    "secrets": {"master_key": "a" * 64},
    "llm": {
        "cache": True,
        "cache_mb": 64,
        "cache_entries": 1000,
        "deduplication": True,
        "deduplication_window": "5s",
        "retries": True,
        "retention": "24h",
        "cap_output": True,
        "default_max_tokens": 1000,
        "finish_abandoned_calls": True,
        "stream_idle_timeout": "30s",
        "drain_timeout": "60s",
    },
    "redis": {
        "url": "rediss://redis.example:6379/0",
        "failover_urls": ["rediss://backup.example:6379/0"],
        "tls": CERTIFICATES,
        "import": True,
        "mirror": {"token_strings": True, "expiry": "1h"},
    },
    "circuit_breaker": {
        "threshold": 5,
        "timeout": 60,
        "error_rate": 50.5,
        "min_calls": 20,
        "probes": 10,
        "slow_call": "5s",
        "open_share": 10.5,
    },
    "modes": {
        "reduced": {"error_rate": 10.5, "errors": 3, "for": "1m"},
        "emergency": {"error_rate": 40.5, "errors": 30, "for": "2m"},
        "min_calls": 50,
        "count_rule_min_rate": 0.5,
    },
    "jobs": {"groups": 4, "max_in_flight": 32},
    "webhooks": {"allow_private": True},
    "queue": {
        "max_size": 900,
        "batch_size": 9,
        "max_batch_size": 90,
        "sizing": "sage",
        "latency": "2s",
        "weights": {"pro": 2},
    },
    "load": {"signal": "response_time", "from": 100.5, "to": 500.5, "least": 20},
    "penalty": {"after": 100, "for": "60s"},
    "alerts": ALERTS,
    "metrics": {"legacy_names": False, "retention": "7d", "record_decisions": False},
    "tracing": {
        "endpoint": "http://collector.example:4318",
        "headers": {"authorization": "Bearer secret"},
        "service_name": "limits",
        "sample_ratio": 0.5,
    },
    "log": {"filter": "info", "format": "json", "file": "tollgate.log", "keep": 7},
}

#: Contents of the files that the configurations name.
NAMED_FILES = {
    "url.txt": "https://hooks.example/a\n",
    "redis.txt": "redis://redis.example\n",
    "key.txt": "key-012345678\n",
    "smtp.txt": "smtps://user:password@mail.example\n",
    "proxy.txt": f"{PROXY}\n",
    "sentinel.txt": "redis+sentinel://sentinel.example:26379/main\n",
    "rules/web.yaml": RULES,
}

#: `every-key` has all that can be combined. The others have the keys and values that exclude one of its own.
CONFIGURATIONS: dict[str, dict[str, Any]] = {
    "every-key": EVERY_KEY,
    "secret-files": {
        "secrets": {"master_key_file": "master.key"},
        "redis": {"url_file": "redis.txt", "failover_urls_file": "redis.txt"},
        "providers": [{"id": "main", "kind": "openai", "api_key_file": "key.txt", "proxy_file": "proxy.txt"}],
        "alerts": {
            "receivers": {
                "slack": {"url_file": "url.txt", "proxy_file": "proxy.txt"},
                "pagerduty": {"routing_key_file": "key.txt", "proxy_file": "proxy.txt"},
                "email": {"smtp_file": "smtp.txt", **EMAIL},
                "webhook": {"url_file": "url.txt", "secret_file": "key.txt", "proxy_file": "proxy.txt"},
                "alertmanager": {"url_file": "url.txt", "proxy_file": "proxy.txt"},
            }
        },
    },
    "sentinel": {"redis": {"url_file": "sentinel.txt", "sentinel": {"username": "limits", "password": "secret"}}},
    "sentinel-file": {"redis": {"url_file": "sentinel.txt", "sentinel": {"password_file": "key.txt"}}},
    "alert-metrics": {
        "alerts": {"rules": {f"own_{metric}": {"metric": metric, "fire": 0.5} for metric in ALERT_METRICS.split()}}
    },
    **{
        f"rls-{policy}": {"rls": {"address": "127.0.0.1:8090", "on_unavailable": policy}}
        for policy in ["local", "allow"]
    },
    "join": {"cluster": {"pod_name": "tollgate-3", "join": "127.0.0.1:9101", "join_token_file": "token"}},
    "peer-tls": {"cluster": {"tls": CERTIFICATES}},
    "short-forms": {"auth": "none", "log": "warn", "resp": "127.0.0.1:6380", "rls": "127.0.0.1:8090"},
    "open-ports": {
        "tls": SERVER_TLS,
        "resp": {"address": "127.0.0.1:6380", "auth": "none", "plaintext": True},
        "rls": {"address": "127.0.0.1:8090", "auth": "none", "plaintext": True},
    },
    "other-values": {"log": {"format": "text"}, "load": {"signal": "processor", "from": 50, "to": 90}},
    **{f"sizing-{name}": {"queue": {"sizing": name}} for name in ["aimd", "gradient2", "vegas", "bandit", "fixed"]},
}

#: Variables, each with a valid and an invalid value. The error for the invalid one shows that the variable is read.
VARIABLES = {
    "TOLLGATE_HTTP": ("127.0.0.1:8081", "no address"),
    "TOLLGATE_RESP": ("127.0.0.1:6380", "no address"),
    "TOLLGATE_CLUSTER__REGION": ("eu-west-1", "no name"),
    "TOLLGATE_CLUSTER__SHARDS": ("4", "0"),
    "TOLLGATE_LOG": ("warn", "a=b=c"),
    "RUST_LOG": ("warn", "a=b=c"),
    "REDIS_URL": ("redis://redis.example", "no address"),
    "TOKEN_BUCKET_CAPACITY": ("50", "many"),
    "TOKEN_BUCKET_REFILL_RATE": ("0.5", "many"),
    "DEFAULT_EXPIRY": ("3600", "many"),
    **{
        f"MAISD_ENABLE_{name}": ("True", "7")
        for name in ["INTELLIGENT_CACHING", "REQUEST_DEDUPLICATION", "SMART_RETRIES"]
    },
    **{
        f"MAISD_{name}": (valid, "many")
        for name, valid in {
            "CACHE_SIZE_MB": "64",
            "MAX_CACHE_ENTRIES": "1000",
            "DEDUP_WINDOW_SECONDS": "5",
            "STATS_RETENTION_HOURS": "24",
            "EMERGENCY_ERROR_RATE_THRESHOLD": "0.5",
            "REDUCED_ERROR_RATE_THRESHOLD": "0.1",
            "EMERGENCY_ERROR_COUNT_THRESHOLD": "50",
            "REDUCED_ERROR_COUNT_THRESHOLD": "3",
        }.items()
    },
}

#: The configuration beside which the variables are checked. `DEFAULT_EXPIRY` is read only if there is a Redis.
FOR_VARIABLES = {"redis": {"url": "redis://redis.example"}}
