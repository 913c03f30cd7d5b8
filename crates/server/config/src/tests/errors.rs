//! Tests the error message for each kind of invalid configuration.

use std::fs;

use super::{Files, flags, load_variables, load_yaml, variables};
use crate::{Config, Flags};

const KEYS: &str = "http, resp, rls, hosts, cors, console, scripts, batch_scheduling, \
                    trusted_proxies, forward_auth, connections, audit, auth, tls, data, \
                    cluster, max_buckets, max_memory, inline_limits, rate_limits, limits, providers, routes, secrets, \
                    llm, redis, circuit_breaker, modes, jobs, webhooks, queue, load, penalty, alerts, metrics, \
                    tracing, log";

fn check(yaml: &str, expected: &str) {
    let error = load_yaml(yaml).err();
    assert_eq!(error.as_deref(), Some(expected), "{yaml}");
}

/// The same where only the key and the problem matter, not the column.
fn check_key(yaml: &str, expected: &str) {
    let error = load_yaml(yaml).err();
    let at_key = error.as_ref().and_then(|error| error.split_once(": "));
    assert_eq!(at_key.map(|(_, rest)| rest), Some(expected), "{yaml}");
}

#[test]
fn what_is_not_yaml_is_told_by_line() {
    for (yaml, expected) in [
        ("http: a\nhttp: b", "t.yaml:2:1: duplicate key"),
        ("limits:\n- {name: a, name: b}", "t.yaml:2:13: duplicate key"),
        ("http:\n\t- a", "t.yaml:2:2: is not valid YAML: tabs disallowed within this context (block indentation)"),
        ("http: 'a", "t.yaml:1:7: is not valid YAML: unclosed quote"),
        ("cluster: {node: 1", "t.yaml:1:10: is not valid YAML: unclosed bracket '{'"),
        ("a: b: c", "t.yaml:1:5: is not valid YAML: mapping values are not allowed in this context"),
        (
            "http: *b",
            "t.yaml:1:7: is not valid YAML: reference to unknown value; put a pattern that starts with `*` in quotes, \
             such as `host: \"*.example.com\"`",
        ),
        (
            "a: &a [*a]",
            "t.yaml:1:8: is not valid YAML: Recursive reference not allowed here; put a pattern that starts with `*` \
             in quotes, such as `host: \"*.example.com\"`",
        ),
        ("--- {}\n--- {}", "t.yaml:2:5: is not valid YAML: only single YAML document expected but multiple found"),
        ("alerts: {error_rate_threshold: .nan}", "t.yaml:1:32: is not valid YAML: value `.nan` is not a finite number"),
        (
            "log: a\0b",
            "t.yaml: cannot be read: line 1 has a NUL character, as in UTF-16 without a byte order mark or UTF-32; \
             save the file as UTF-8",
        ),
        ("- a", "t.yaml:1:1: must be a map of settings, such as `http: 127.0.0.1:8080`"),
        ("just words", "t.yaml:1:1: must be a map of settings, such as `http: 127.0.0.1:8080`"),
    ] {
        check(yaml, expected);
    }
}

#[test]
fn conflicting_or_ineffective_listener_settings_are_rejected() {
    check_key("resp: 127.0.0.1:8080", "resp: must differ from `http`");
    check_key(
        "resp: {address: 'a:1', auth: {anonymous: [read]}}",
        "resp.auth: can open only `acquire`, the one scope that this port serves",
    );
    check_key(
        "rls: {address: 'a:1', plaintext: true, tls: {cert_file: a, key_file: b}}",
        "rls.plaintext: must not be set together with the port's `tls`",
    );
    check_key("rls: {address: 'a:1', near_limit_ratio: 80}", "rls.near_limit_ratio: must be from 0 to 1");
    check_key("resp: {address: 'a:1', advertise: 'b:0'}", "resp.advertise: must have a port other than 0");
    check_key(
        "resp: {address: 'a:1', sentinel_names: [a, 'b c']}",
        "resp.sentinel_names[1]: must have 1 to 128 ASCII characters, without spaces",
    );
    check_key("resp: a:1\nrls: a:1", "rls.address: must differ from `resp`");
    check_key("rls: {config: rules}", "rls.address: is missing");
    check_key("rls: {address: 'a:1', config: ''}", "rls.config: must be a file or directory");
    check_key("rls: {address: 'a:1', limit_header: X-Limit}", "rls.limit_header: requires `response_headers: true`");
    check_key(
        "rls: {address: 'a:1', reset_header: a b}",
        "rls.reset_header: must be a header name such as `RateLimit-Reset`",
    );
}

#[test]
fn unknown_and_missing_keys_are_told_with_what_was_meant() {
    check("htpp: x", "t.yaml:1:1: htpp: unknown key: did you mean `http`?");
    check("cluster:\n  node: 1\n  shard: 2", "t.yaml:3:3: cluster.shard: unknown key: did you mean `shards`?");
    check("limits:\n  - name: a\n    ratee: 1", "t.yaml:3:5: limits[0].ratee: unknown key: did you mean `rate`?");
    check("colour: x", &format!("t.yaml:1:1: colour: unknown key: expected one of {KEYS}"));
    check("\"a\\nb\": 1", &format!("t.yaml:1:1: a\\nb: unknown key: expected one of {KEYS}"));
    let long = "k".repeat(500);
    check(&format!("{long}: 1"), &format!("t.yaml:1:1: {}…: unknown key: expected one of {KEYS}", &long[..200]));
    check("redis: {}", "t.yaml:1:1: redis.url: is missing");
    check("rate_limits: {a: {burst_limit: 1}}", "t.yaml:1:15: rate_limits.a.requests_per_minute: is missing");
    check("alerts: {receivers: {pagerduty: {}}}", "t.yaml:1:22: alerts.receivers.pagerduty.routing_key: is missing");
}

#[test]
fn values_of_the_wrong_type_are_told_with_the_right_one() {
    const ADDRESS: &str = "must be an address such as `127.0.0.1:8080`, `[::1]:8080` or `host:8080`";
    const DURATION: &str = "must be a duration such as `1s`, `500ms` or `1d`, or a whole number of seconds";
    for (yaml, key, problem) in [
        ("http: 8080", "http", ADDRESS),
        ("http: localhost", "http", ADDRESS),
        ("http: [a, b]", "http", ADDRESS),
        ("http:", "http", "has no value: set one or remove the key"),
        ("limits: null", "limits", "has no value: set one or remove the key"),
        ("redis:", "redis", "has no value: set one or remove the key"),
        ("data: 7", "data", "must be a string"),
        ("cluster: [1]", "cluster", "must be a map of cluster settings"),
        ("limits: {}", "limits", "must be a list"),
        ("limits: 5", "limits", "must be a list"),
        ("rate_limits: []", "rate_limits", "must be a map"),
        ("max_buckets: many", "max_buckets", "must be a non-negative integer"),
        ("max_buckets: -1", "max_buckets", "must be a non-negative integer"),
        ("max_buckets: 1.5", "max_buckets", "must be a non-negative integer"),
        ("max_buckets: '1'", "max_buckets", "must be a non-negative integer"),
        ("max_buckets: 99999999999999999999", "max_buckets", "must be a non-negative integer"),
    ] {
        check(yaml, &format!("t.yaml:1:1: {key}: {problem}"));
    }
    for (yaml, expected) in [
        ("metrics: {legacy_names: no}", "metrics.legacy_names: must be true or false"),
        ("alerts: {error_rate_threshold: x}", "alerts.error_rate_threshold: must be a number"),
        ("cluster: {horizon_lead: soon}", &format!("cluster.horizon_lead: {DURATION}")),
        ("cluster: {horizon_lead: 1.5}", &format!("cluster.horizon_lead: {DURATION}")),
        (
            "cluster: {deadline: 1mo}",
            "cluster.deadline: must not be in months, which vary in length: use days, such as `30d`",
        ),
        ("cluster: {deadline: 9e18}", "cluster.deadline: must be at most 292 years"),
        ("cluster: {nodes: {x: 'a:1'}}", "cluster.nodes.x: must be a non-negative integer"),
    ] {
        check_key(yaml, expected);
    }
}

#[test]
fn values_out_of_range_are_told_with_the_range() {
    for (yaml, expected) in [
        ("data: ''", "data: must be a directory"),
        ("hosts: ['a:80']", "hosts[0]: must be a name such as `tollgate.internal`, without a port"),
        ("cors: ['*']", "cors[0]: must be an origin such as `https://console.example`, without a path"),
        ("connections: {max_per_address: 0}", "connections.max_per_address: must be from 1 to 1000000"),
        ("max_memory: 1KiB", "max_memory: must be at least 64KiB"),
        ("connections: {max: x}", "connections.max: must be a non-negative integer"),
        ("max_buckets: 0", "max_buckets: must be from 1 to 1000000000000"),
        ("log: '[[['", "log.filter: must be a filter such as `info` or `warn,tollgate_daemon=debug`"),
        ("cluster: {node: 0}", "cluster.node: must be at least 1"),
        ("cluster: {shards: 0}", "cluster.shards: must be from 1 to 256"),
        ("cluster: {shards: 257}", "cluster.shards: must be from 1 to 256"),
        ("cluster: {replication: 8}", "cluster.replication: must be from 1 to 7"),
        ("cluster: {nodes: {2: 'a:1'}}", "cluster.nodes: must include this node, whose ID is 1"),
        ("cluster: {nodes: {1: 'a:1', 2: 'a:1'}}", "cluster.nodes.2: has the same address as another node"),
        ("cluster: {nodes: {1: 'a:0'}}", "cluster.nodes.1: must have a port other than 0"),
        ("cluster: {nodes: {0: 'a:1'}}", "cluster.nodes.0: node IDs must be at least 1"),
        ("cluster: {join: 'a:0'}", "cluster.join: must have a port other than 0"),
        (
            "cluster: {join: 'a:1', nodes: {1: 'a:1'}}",
            "cluster.join: conflicts with `nodes`: use `nodes` to create a cluster, or `join` to join one",
        ),
        ("circuit_breaker: {threshold: 0}", "circuit_breaker.threshold: must be from 1 to 1000000"),
        ("circuit_breaker: {timeout: 0}", "circuit_breaker.timeout: must be from 1ms to 1d"),
        ("modes: {min_calls: 0}", "modes.min_calls: must be from 1 to 1000000"),
        (
            "modes: {reduced: {error_rate: 0, errors: 5, for: 5m}}",
            "modes.reduced.error_rate: must be a percentage above 0 and at most 100",
        ),
        (
            "modes: {reduced: {error_rate: 15, errors: 11, for: 5m}}",
            "modes.emergency: must not have lower thresholds than `reduced`",
        ),
        ("queue: {max_size: 0}", "queue.max_size: must be from 1 to 10000000"),
        (
            "queue: {max_size: 5}",
            "queue.batch_size: must be from 1 to `max_size`, which is 5; `batch_size` defaults to 10",
        ),
        ("metrics: {retention: 1h}", "metrics.retention: must be from 1d to 3650d"),
        ("queue: {weights: {pro: 0}}", "queue.weights.pro: must be from 1 to 1000"),
        (
            "queue: {batch_size: 0}",
            "queue.batch_size: must be from 1 to `max_size`, which is 1000; `batch_size` defaults to 10",
        ),
        ("alerts: {queue_full_threshold: 100.5}", "alerts.queue_full_threshold: must be from 0 to 100"),
        ("alerts: {circuit_trips_threshold: 0}", "alerts.circuit_trips_threshold: must be from 1 to 1000000000"),
        ("alerts: {rules: {r: {for: 2d}}}", "alerts.rules.r.for: must be from 0s to 1d"),
        ("alerts: {rules: {r: {fire: 1, clear: 2}}}", "alerts.rules.r.clear: must be at most `fire`"),
        (
            "alerts: {rules: {r: {severity: bad}}}",
            "alerts.rules.r.severity: must be one of `info`, `warning`, `error`, `critical`",
        ),
        ("alerts: {rules: {r: {receivers: []}}}", "alerts.rules.r.receivers: must name at least one receiver"),
        ("alerts: {routes: [{to: [slack]}]}", "alerts.routes[0].to[0]: is not configured in `alerts.receivers`"),
        (
            "alerts: {receivers: {slack: {url: x}}}",
            "alerts.receivers.slack.url: must be a URL that begins with one of https://, http://",
        ),
        (
            "alerts: {receivers: {pagerduty: {routing_key: ''}}}",
            "alerts.receivers.pagerduty.routing_key: must not be empty",
        ),
    ] {
        check_key(yaml, expected);
    }
}

#[test]
fn invalid_tracing_settings_are_rejected() {
    for (yaml, expected) in [
        ("tracing: {endpoint: 'http://a', sample_ratio: 10}", "tracing.sample_ratio: must be from 0 to 1"),
        ("tracing: {endpoint: 'a:4317'}", "tracing.endpoint: must be a URL that begins with one of http://, https://"),
        ("tracing: {endpoint: 'http://a', headers: {a: é}}", "tracing.headers.a: must be printable ASCII"),
    ] {
        check_key(yaml, expected);
    }
}

#[test]
fn a_redis_that_cannot_be_is_told_by_key() {
    for (yaml, expected) in [
        (
            "redis: {url: 'http://a'}",
            "redis.url: must be a URL that begins with one of redis://, rediss://, redis+sentinel://, \
             rediss+sentinel://, redis+cluster://, rediss+cluster://",
        ),
        (
            "redis: {url: 'redis://a', failover_urls: ['redis://b', 'redis://']}",
            "redis.failover_urls[1]: must be a URL that begins with one of redis://, rediss://, redis+sentinel://, \
             rediss+sentinel://, redis+cluster://, rediss+cluster://",
        ),
        (
            "redis: {url: 'redis://a', tls: {ca_file: a.pem}}",
            "redis.tls: requires at least one URL that starts with `rediss`",
        ),
        ("redis: {url: 'rediss://a', tls: {cert_file: a.pem}}", "redis.tls.key_file: is required with `cert_file`"),
        ("redis: {url: 'redis://a', mirror: {expiry: 0}}", "redis.mirror.expiry: must be from 1s to 366d"),
    ] {
        check_key(yaml, expected);
    }
}

#[test]
fn a_rule_that_could_never_mean_anything_is_told_by_key() {
    const NO_RULE: &str = "is required for a custom rule (no built-in rule has this name)";
    let never = |most: u64, metric: &str| {
        format!("must be below {most}, the maximum of `{metric}`, or the rule can never fire")
    };
    let names = "error_rate, queue_full, circuit_trips, response_time, batch_failures, redis_latency, redis_unavailable, \
                 breaches, key_denials, usage_spike, degraded, leaderless, disk_failed, disk_full, node_down, mode, \
                 provider_slow, queue_stuck, dead_letters, workers_away, no_room, budget_used, queue_paused, \
                 proxy_rejected, backup_age, command_rejected, provider_account, budget_exhausted";
    for (rule, expected) in [
        ("r: {fire: 1}", format!("r.metric: {NO_RULE}")),
        ("r: {metric: mode}", format!("r.fire: {NO_RULE}")),
        ("r: {metric: error_rat, fire: 1}", "r.metric: unknown metric: did you mean `error_rate`?".to_owned()),
        ("r: {metric: colour, fire: 1}", format!("r.metric: unknown metric: expected one of {names}")),
        (
            "error_rate: {metric: mode}",
            "error_rate.metric: cannot be set on a built-in rule: use another name to define a custom rule".to_owned(),
        ),
        ("error_rate: {clear: 6}", "error_rate.clear: must be at most `fire`, which is 5 by default".to_owned()),
        ("response_time: {fire: 1000}", format!("response_time.fire: {}", never(1_000, "response_time"))),
        ("r: {metric: disk_full, fire: 100}", format!("r.fire: {}", never(100, "disk_full"))),
        ("node_down: {fire: 1}", format!("node_down.fire: {}", never(1, "node_down"))),
        (
            "limiter_failing: {fire: 0.5}",
            "limiter_failing.fire: cannot be set on a rule with several metrics: define one rule per metric".to_owned(),
        ),
        (
            "limiter_failing: {clear: 0}",
            "limiter_failing.clear: cannot be set on a rule with several metrics: define one rule per metric"
                .to_owned(),
        ),
    ] {
        check_key(&format!("alerts: {{rules: {{{rule}}}}}"), &format!("alerts.rules.{expected}"));
    }
    check_key(
        "alerts: {response_time_threshold: 2000}",
        &format!("alerts.response_time_threshold: {}", never(1_000, "response_time")),
    );
}

#[test]
fn a_template_that_would_fail_at_night_is_told_at_the_start() {
    let too_long = "x".repeat(4_097);
    for (template, expected) in [
        ("{{ rule", "line 1: invalid Jinja syntax: incomplete or unknown expression or tag"),
        ("a\nb {% if %}", "line 2: invalid Jinja syntax: incomplete or unknown expression or tag"),
        ("{{ colour }}", "uses `colour`, which is undefined"),
        ("{{ labels.colour }}", "uses `labels.colour`, which is undefined"),
        ("{% if status == 'never' %}{{ colour }}{% endif %}", "uses `colour`, which is undefined"),
        ("{% for alert in alerts %}{{ alert.colour }}{% endfor %}", "line 1: uses an undefined value"),
        ("{{ rule | colour }}", "line 1: uses a filter that does not exist"),
        ("{{ colour() }}", "uses `colour`, which is undefined"),
        ("{% for i in range(99999) %}{{ i }}{% endfor %}", "line 1: exceeds the evaluation step limit"),
        ("{% include 'x' %}", "line 1: invalid Jinja syntax: incomplete or unknown expression or tag"),
        (&too_long, "must be at most 4096 bytes long"),
    ] {
        let template = serde_json::to_string(template).expect("a text");
        check_key(
            &format!("alerts: {{rules: {{error_rate: {{template: {template}}}}}}}"),
            &format!("alerts.rules.error_rate.template: {expected}"),
        );
    }
}

#[test]
fn a_wrong_mail_setting_is_told_by_key() {
    let email = "alerts: {receivers: {email: {smtp: 'smtps://host', from: a@b, to: [c@d]}}}";
    for (right, wrong, expected) in [
        ("smtps://host", "host", "smtp: must be a URL that begins with one of smtps://, smtp://"),
        ("a@b", "ab", "from: must be an email address such as `ops@example.org`"),
        ("c@d", "c@d, e", "to[1]: must be an email address such as `ops@example.org`"),
        ("[c@d]", "[]", "to: must contain at least one address"),
        ("[c@d]", "[c@d], digest_at: '25:00'", "digest_at: must be a time of day such as `08:00`"),
        ("[c@d]", "[c@d], digest_at: 8", "digest_at: must be a string"),
        (
            "[c@d]",
            "[c@d], time_zone: 'Not a zone'",
            "time_zone: must be the name of a time zone such as `Europe/Berlin`",
        ),
    ] {
        check_key(&email.replace(right, wrong), &format!("alerts.receivers.email.{expected}"));
    }
}

#[test]
fn limits_that_cannot_be_are_told_where_they_stand() {
    let limits = "limits:\n  - {name: a, requests_per_minute: 1}\n";
    for (yaml, expected) in [
        (
            "  - name: b\n    rate: 2000000000\n    per: 1s",
            "t.yaml:4:5: limits[1].rate: must be at most 1000000000 a second",
        ),
        (
            "  - name: b\n    rate: 5",
            "t.yaml:3:5: limits[1].per: is missing: set the period of `rate`, such as `per: 1s`",
        ),
        ("  - requests_per_minute: 5", "t.yaml:3:5: limits[1].name: is missing"),
        (
            "  - name: b\n    requests_per_minute: 5\n    match:\n      user: \"\\a\"",
            "t.yaml:6:7: limits[1].match.user: must not contain control characters",
        ),
        (
            "  - name: b\n    requests_per_minute: 5\n    match:\n      user: 42",
            "t.yaml:6:7: limits[1].match.user: must be a string such as `search`, a number in quotes such as \"42\", or a list of strings",
        ),
        (
            "  - name: b\n    algorithm: gcra",
            "t.yaml:4:5: limits[1].algorithm: must be one of `token_bucket`, `sliding_window`, `fixed_window`, \
             `leaky_bucket`, `concurrency`: did you mean `token_bucket`?",
        ),
        (
            "  - requests_per_minute: 5\n    name: a",
            "t.yaml:4:5: limits[1].name: is already used by `limits[0]`: names must be unique, including built-in tiers",
        ),
        (
            "  - requests_per_minute: 5\n    name: pro",
            "t.yaml:4:5: limits[1].name: is already used by `rate_limits.pro`: names must be unique, including built-in tiers",
        ),
        ("  - [a, b]", "t.yaml:3:5: limits[1]: must be a limit: an object with `name` and a rate"),
        ("  -", "t.yaml:3:4: limits[1]: has no value: set one or remove the key"),
    ] {
        check(&format!("{limits}{yaml}\n"), expected);
    }
    check(
        "rate_limits:\n  'a b': {requests_per_minute: 1}",
        "t.yaml:2:3: rate_limits.a b: the name must be 1 to 64 characters of A-Z a-z 0-9 _ . - and not start with a dot",
    );
    check(
        "rate_limits:\n  a:\n    requests_per_minute: 99999999999999",
        "t.yaml:3:5: rate_limits.a.requests_per_minute: must be at most 1000000000 a second",
    );
    check(
        "rate_limits:\n  a: {requests_per_minute: 1}\n  a.b: {requests_per_minute: 99999999999999}",
        "t.yaml:3:9: rate_limits.a.b.requests_per_minute: must be at most 1000000000 a second",
    );
}

#[test]
fn files_that_hold_no_configuration_are_told() {
    let files = Files::new();
    let check = |name: &str, expected: &str| {
        let flags = Flags { config: Some(files.0.path().join(name)), ..Flags::default() };
        let error = Config::load(&flags, []).expect_err(expected).to_string();
        assert_eq!(files.relative(&error), expected);
    };
    fs::create_dir(files.0.path().join("directory.yaml")).expect("the directory is writable");
    files.write("mixed.yaml", b"# caf\xc3\xa9\n# caf\xe9\n");
    files.write("huge.yaml", vec![b'#'; 4 * 1024 * 1024 + 1]);
    check("missing.yaml", "missing.yaml: cannot be read: No such file or directory (os error 2)");
    check("directory.yaml", "directory.yaml: is a directory, not a file");
    check("mixed.yaml", "mixed.yaml: cannot be read: line 2 is not valid UTF-8; save the file as UTF-8");
    check("huge.yaml", "huge.yaml: is larger than 4096 KiB");
}

#[test]
fn a_short_file_cannot_stand_for_a_huge_tree() {
    let tenfold = |level: usize| format!("a{level}: &a{level} [{}]\n", vec![format!("*a{}", level - 1); 10].join(","));
    let bomb: String = (1..10).map(tenfold).collect();
    let deep: String = (0..40).map(|depth| format!("{}a:\n", " ".repeat(depth))).collect();
    for (yaml, problem) in [
        (format!("a0: &a0 [x]\n{bomb}"), "exceeds the alias expansion limit"),
        (deep, "is too large or nested too deeply"),
        (format!("http: {}{}", "[".repeat(100), "]".repeat(100)), "is too large or nested too deeply"),
        (format!("http: {}", "[".repeat(100_000)), "is not valid YAML: recursion limit exceeded"),
    ] {
        let error = load_yaml(&yaml).err().unwrap_or_default();
        assert!(error.ends_with(problem), "{error}");
    }
}

#[test]
fn a_wrong_variable_is_told_by_its_name() {
    for (name, value, expected) in [
        ("TOLLGATE_HTPP", "a:1", "TOLLGATE_HTPP: htpp: unknown key: did you mean `http`?"),
        ("TOLLGATE_CLUSTER__NODEZ", "1", "TOLLGATE_CLUSTER__NODEZ: cluster.nodez: unknown key: did you mean `node`?"),
        ("TOLLGATE_CLUSTER__NODE", "one", "TOLLGATE_CLUSTER__NODE: cluster.node: must be a non-negative integer"),
        ("TOLLGATE_CLUSTER__NODE", "0", "TOLLGATE_CLUSTER__NODE: cluster.node: must be at least 1"),
        ("TOLLGATE_CLUSTER", "one", "TOLLGATE_CLUSTER: cluster: must be a map of cluster settings"),
        ("TOLLGATE_LIMITS", "[{name: a}", "TOLLGATE_LIMITS: limits: is not valid YAML: unclosed bracket '['"),
        (
            "TOLLGATE_LIMITS",
            "[{name: a, rate: 1}]",
            "TOLLGATE_LIMITS: limits[0].per: is missing: set the period of `rate`, such as `per: 1s`",
        ),
        (
            "TOLLGATE_RATE_LIMITS__PRO__BURST_LIMIT",
            "0",
            "TOLLGATE_RATE_LIMITS__PRO__BURST_LIMIT: rate_limits.pro.burst_limit: must be at least 1",
        ),
        (
            "TOLLGATE_HTTP__PORT_NUMBER",
            "80",
            "TOLLGATE_HTTP__PORT_NUMBER: http: must be an address such as `127.0.0.1:8080`, `[::1]:8080` or `host:8080`",
        ),
        (
            "TOLLGATE_http",
            "a:1",
            "TOLLGATE_http: must be a key in upper case with `__` between levels, such as TOLLGATE_CLUSTER__NODE",
        ),
        (
            "TOLLGATE_CLUSTER____NODE",
            "1",
            "TOLLGATE_CLUSTER____NODE: must be a key in upper case with `__` between levels, such as TOLLGATE_CLUSTER__NODE",
        ),
        (
            "REDIS_URL",
            "nowhere",
            "REDIS_URL: redis.url: must be a URL that begins with one of redis://, rediss://, redis+sentinel://, \
             rediss+sentinel://, redis+cluster://, rediss+cluster://",
        ),
    ] {
        let error = load_variables(&[(name, value)]).expect_err(expected);
        assert_eq!(error.to_string(), expected);
    }
}

#[test]
fn a_variable_that_is_not_utf8_is_told_by_its_name() {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;
    let value = OsString::from_vec(b"\xff".to_vec());
    let error = Config::load(&Flags::default(), [("TOLLGATE_DATA".into(), value)]).expect_err("not UTF-8");
    assert_eq!(error.to_string(), "TOLLGATE_DATA: is not UTF-8");
}

#[test]
fn a_variable_cannot_reach_into_what_is_not_a_map() {
    let files = Files::new();
    let flags = Flags { config: Some(files.write("t.yaml", "cluster: 5")), ..Flags::default() };
    let error = Config::load(&flags, variables(&[("TOLLGATE_CLUSTER__NODE", "1")])).expect_err("no map");
    let expected = "t.yaml:1:1: cluster: must be a map, because TOLLGATE_CLUSTER__NODE sets one of its keys";
    assert_eq!(files.relative(&error.to_string()), expected);
}

#[test]
fn a_wrong_flag_is_told_by_its_name() {
    for (arguments, expected) in [
        (&["--node", "x"][..], "--node: cluster.node: must be a non-negative integer"),
        (&["--http", "80"], "--http: http: must be an address such as `127.0.0.1:8080`, `[::1]:8080` or `host:8080`"),
        (&["--nodes", "a:1"], "--nodes: must be a list such as `1=10.0.0.1:9101,2=10.0.0.2:9101`"),
        (&["--nodes", "1=a:1,1=b:1"], "--nodes: contains a duplicate node ID"),
        (&["--nodes", "x=a:1"], "--nodes: cluster.nodes.x: must be a non-negative integer"),
        (&["--nodes", "2=a:1"], "--nodes: cluster.nodes: must include this node, whose ID is 1"),
        (
            &["--node", "2", "--nodes", "2=a:1", "--nodes", "3=a:1"],
            "--nodes: cluster.nodes.3: has the same address as another node",
        ),
    ] {
        let error = Config::load(&flags(arguments), []).expect_err(expected);
        assert_eq!(error.to_string(), expected);
    }
}

#[test]
fn providers_and_routes_are_told_by_their_places() {
    for (yaml, expected) in [
        (
            "providers: [{kind: openai_compatible}]",
            "providers[0].base_url: is required: this provider kind has no default URL",
        ),
        ("providers: [{kind: openai}, {kind: openai}]", "providers[1].id: is already used by another provider"),
        ("routes: [{name: chat, providers: [{id: a}]}]", "routes[0].providers[0].id: is not defined in `providers`"),
        (
            "{providers: [{kind: openai}], routes: [{name: a, providers: [{id: openai}], models: [b], larger_model: c}]}",
            "routes[0].larger_model: must be one of `models`",
        ),
        (
            "providers: [{kind: openai, api_key_file: /nowhere/key}]",
            "providers[0].api_key_file: names a file that cannot be read: No such file or directory (os error 2)",
        ),
    ] {
        check_key(yaml, expected);
    }
}

#[test]
fn misspelt_alert_names_get_a_suggestion() {
    for (alerts, expected) in [
        ("routes: [{to: [slak]}]", "routes[0].to[0]: is not configured in `alerts.receivers`: did you mean `slack`?"),
        (
            "rules: {breachs: {enabled: false}}",
            "rules.breachs: unknown rule: did you mean `breaches`? A custom rule needs `metric`",
        ),
        (
            "rules: {breaches: {severity: eror}}",
            "rules.breaches.severity: must be one of `info`, `warning`, `error`, `critical`: did you mean `error`?",
        ),
    ] {
        check_key(
            &format!("alerts: {{receivers: {{slack: {{url: 'http://a'}}}}, {alerts}}}"),
            &format!("alerts.{expected}"),
        );
    }
}

#[test]
fn connection_settings_that_cannot_work_are_rejected() {
    for (yaml, expected) in [
        (
            "redis: {url: 'redis://a', sentinel: {password: b}}",
            "redis.sentinel: requires at least one `redis+sentinel` or `rediss+sentinel` URL",
        ),
        (
            "alerts: {receivers: {slack: {url: 'http://a', ca_file: b}}}",
            "alerts.receivers.slack.ca_file: requires a `url` or `proxy` that begins with https://",
        ),
        (
            "alerts: {receivers: {slack: {url: 'http://a', proxy: 'socks5://b'}}}",
            "alerts.receivers.slack.proxy: must be `none` or http[s]://[USER:PASSWORD@]HOST[:PORT], with percent-encoded credentials",
        ),
    ] {
        check_key(yaml, expected);
    }
}

#[test]
fn unusable_timeouts_are_rejected() {
    for (yaml, expected) in [
        ("cluster: {horizon_lead: 99ms}", "cluster.horizon_lead: must be from 100ms to 60s"),
        ("cluster: {horizon_lead: 61}", "cluster.horizon_lead: must be from 100ms to 60s"),
        ("cluster: {deadline: 0ms}", "cluster.deadline: must be from 1ms to 10s"),
        (
            "cluster: {round_trip: 80}",
            "cluster.round_trip: must be at most 250ms; a number without a unit means seconds",
        ),
        (
            "cluster: {round_trip: 80ms, deadline: 80ms}",
            "cluster.deadline: must be longer than `round_trip`, or no commit can meet it",
        ),
        ("cluster: {quorum_timeout: 999ms}", "cluster.quorum_timeout: must be from 1s to 60s"),
        ("cluster: {quorum_timeout: 61}", "cluster.quorum_timeout: must be from 1s to 60s"),
    ] {
        check_key(yaml, expected);
    }
}

#[test]
fn likely_mistakes_in_valid_settings_are_warnings() {
    let yaml = "circuit_breaker: {slow_call: 0}\nalerts: {receivers: {slack: {url: 'http://a'}}, \
                routes: [{match: {rule: breachs}, to: [slack]}, {match: {severty: error}, to: [slack]}]}";
    let expected = [
        "circuit_breaker.slow_call is 0, so every call counts as failed; omit it to ignore latency",
        r#"alerts.routes[0].match.rule: "breachs" matches no rule: did you mean `breaches`?"#,
        "alerts.routes[1].match.severty: unknown alert label: did you mean `severity`?",
    ];
    assert_eq!(load_yaml(yaml).expect("it is valid").warnings, expected);
}
