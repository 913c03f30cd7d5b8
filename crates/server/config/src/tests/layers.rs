//! Tests precedence: defaults < file < environment < flags.

use std::time::Duration;

use super::{Files, flags, load_variables, variables};
use crate::{Config, Flags, Llm, Log, LogFormat};

/// Meaning of the three layers that can be written, together.
fn load(yaml: &str, environment: &[(&str, &str)], arguments: &[&str]) -> Config {
    let files = Files::new();
    let flags = Flags { config: Some(files.write("t.yaml", yaml)), ..flags(arguments) };
    Config::load(&flags, variables(environment)).unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn a_layer_takes_precedence_over_those_below() {
    const VARIABLE: &[(&str, &str)] = &[("TOLLGATE_HTTP", "environment:1")];
    for (yaml, environment, arguments, expected) in [
        ("", &[][..], &[][..], "127.0.0.1:8080"),
        ("http: 'file:1'", &[], &[], "file:1"),
        ("http: 'file:1'", VARIABLE, &[], "environment:1"),
        ("http: 'file:1'", &[("TOLLGATE_HTTP", "")], &[], "file:1"),
        ("http: 'file:1'", VARIABLE, &["--http", "flag:1"], "flag:1"),
        ("", VARIABLE, &["--http", "flag:1"], "flag:1"),
    ] {
        assert_eq!(load(yaml, environment, arguments).http.as_str(), expected, "{yaml} {environment:?} {arguments:?}");
    }
}

#[test]
fn the_rls_address_and_rules_can_come_from_different_layers() {
    for (yaml, environment, arguments) in [
        ("", &[][..], &["--rls", "[::1]:1", "--rls-config", "rules"][..]),
        ("rls: '[::1]:1'", &[], &["--rls-config", "rules"]),
        ("rls: '[::1]:1'", &[("TOLLGATE_RLS__CONFIG", "rules")], &[]),
        ("rls: {address: 'file:1', config: rules}", &[("TOLLGATE_RLS", "[::1]:1")], &[]),
        ("rls: {config: rules}", &[("TOLLGATE_RLS", "environment:1")], &["--rls", "[::1]:1"]),
        ("", &[("TOLLGATE_RLS", "[::1]:1"), ("TOLLGATE_RLS__CONFIG", "rules")], &[]),
        ("", &[("TOLLGATE_RLS", "{address: '[::1]:1', config: rules}")], &[]),
    ] {
        let rls = load(yaml, environment, arguments).rls.expect("the service is on");
        assert_eq!((rls.address.as_str(), rls.config), ("[::1]:1", Some("rules".into())), "{yaml} {environment:?}");
    }
    assert!(load("rls: a:1", &[], &[]).warnings[0].starts_with("rls.config is not set"));
}

#[test]
fn batch_scheduling_is_accepted_with_a_warning() {
    for (yaml, environment) in [
        ("batch_scheduling: true", &[][..]),
        ("batch_scheduling: false", &[]),
        ("", &[("TOLLGATE_BATCH_SCHEDULING", "true")]),
    ] {
        assert_eq!(load(yaml, environment, &[]).warnings, ["batch_scheduling has no effect; remove it"], "{yaml}");
    }
}

#[test]
fn every_flag_sets_its_key() {
    let arguments =
        ["--http", "h:1", "--data", "d", "--node", "2", "--peer", "p:2", "--nodes", "1=a:1,2=b:2", "--nodes", "3=c:3"];
    let config = load("cluster: {nodes: {1: 'x:1', 9: 'y:9'}, shards: 4}", &[], &arguments);
    assert_eq!((config.http.as_str(), config.data.to_str()), ("h:1", Some("d")));
    assert_eq!((config.cluster.node, config.cluster.listens_at().as_str(), config.cluster.shards), (2, "p:2", 4));
    let nodes: Vec<_> = config.cluster.nodes.iter().map(|(node, address)| (*node, address.as_str())).collect();
    assert_eq!(nodes, [(1, "a:1"), (2, "b:2"), (3, "c:3")]);
    let join = load("", &[], &["--join", "j:1"]).cluster.join;
    assert_eq!(join.map(|address| address.to_string()).as_deref(), Some("j:1"));
}

#[test]
fn a_variable_sets_one_key_and_leaves_its_neighbours() {
    let yaml = "cluster: {node: 2, shards: 4, nodes: {2: 'file:2'}}\nredis: {url: 'redis://file'}";
    let environment = [
        ("TOLLGATE_CLUSTER__SHARDS", "8"),
        ("TOLLGATE_CLUSTER__NODES__3", "environment:3"),
        ("TOLLGATE_REDIS__FAILOVER_URLS", "['redis://a', 'redis://b']"),
        ("TOLLGATE_METRICS__LEGACY_NAMES", "false"),
        ("TOLLGATE_CLUSTER__HORIZON_LEAD", "500ms"),
        ("TOLLGATE_DATA", "007"),
    ];
    let config = load(yaml, &environment, &[]);
    assert_eq!((config.cluster.node, config.cluster.shards), (2, 8));
    assert_eq!(config.cluster.nodes.keys().copied().collect::<Vec<_>>(), [2, 3]);
    assert_eq!(config.redis.map(|redis| redis.failover_urls.len()), Some(2));
    assert!(!config.metrics.legacy_names);
    assert_eq!(config.cluster.horizon_lead.as_millis(), 500);
    assert_eq!(config.data.to_str(), Some("007"), "a text is taken as it is");
}

#[test]
fn a_variable_can_set_a_section_and_another_a_key_of_it() {
    let environment = [("TOLLGATE_CLUSTER", "{node: 2, shards: 4}"), ("TOLLGATE_CLUSTER__SHARDS", "8")];
    let config = load("cluster: {node: 3, replication: 5}", &environment, &[]);
    assert_eq!((config.cluster.node, config.cluster.shards, config.cluster.replication), (2, 8, 3));
}

#[test]
fn a_variable_changes_one_figure_of_a_tier() {
    let burst = |config: &Config, name: &str| {
        let tier = config.limits.iter().find(|limit| limit.name.as_str() == name);
        tier.map(|limit| limit.algorithm.capacity())
    };
    let environment = [("TOLLGATE_RATE_LIMITS__PRO__BURST_LIMIT", "7")];
    let config = load("", &environment, &[]);
    assert_eq!((burst(&config, "pro"), burst(&config, "basic")), (Some(7), Some(20)));
    let config = load("rate_limits: {pro: {requests_per_minute: 1}}", &environment, &[]);
    assert_eq!((burst(&config, "pro"), burst(&config, "basic")), (Some(7), None));
    let config = load("", &[("TOLLGATE_RATE_LIMITS", "{gold: {requests_per_minute: 3}}")], &[]);
    assert_eq!((burst(&config, "gold"), burst(&config, "pro")), (Some(3), None));
}

#[test]
fn the_file_is_named_by_the_flag_or_else_by_the_variable() {
    let files = Files::new();
    let [one, two] = ["one", "two"].map(|name| files.write(name, format!("http: '{name}:1'")));
    let environment = variables(&[("TOLLGATE_CONFIG", two.to_str().expect("UTF-8"))]);
    let http = |flags: &Flags| Config::load(flags, environment.clone()).map(|config| config.http.to_string());
    assert_eq!(http(&Flags::default()), Ok("two:1".to_owned()));
    assert_eq!(http(&Flags { config: Some(one), ..Flags::default() }), Ok("one:1".to_owned()));
}

#[test]
fn older_names_are_aliases_of_lower_precedence() {
    let url = |environment: &[(&str, &str)]| {
        let redis = load("redis: {url: 'redis://file'}", environment, &[]).redis;
        redis.map(|redis| redis.url.expose().to_owned())
    };
    let alias = ("REDIS_URL", "redis://alias");
    assert_eq!(url(&[alias]).as_deref(), Some("redis://alias"));
    assert_eq!(url(&[alias, ("TOLLGATE_REDIS__URL", "redis://own")]).as_deref(), Some("redis://own"));
    let both = [("RUST_LOG", "debug"), ("TOLLGATE_LOG", "trace")];
    assert_eq!(load("log: warn", &both[..1], &[]).log.filter, "debug");
    assert_eq!(load("log: warn", &both, &[]).log.filter, "trace");
    let log = load("log: {format: json}", &[("TOLLGATE_LOG", "warn"), ("TOLLGATE_LOG__KEEP", "3")], &[]).log;
    assert_eq!(log, Log { filter: "warn".to_owned(), format: LogFormat::Json, file: None, keep: 3 });
}

#[test]
fn names_without_a_meaning_are_told_and_those_of_others_are_not() {
    let config = load_variables(&[
        ("RATE_LIMIT_DELAY", "1"),
        ("DATABASE_URL", "postgresql://"),
        ("APISIX_ADMIN_KEY", "a"),
        ("MAISD_CLEANUP_INTERVAL_HOURS", "6"),
        ("TOKEN_BUCKET_CAPACITY", ""),
        ("TOLLGATE_URL", "http://elsewhere"),
        ("TOLLGATE_SERVICE_HOST", "10.0.0.1"),
        ("TOLLGATE_SERVICE_PORT_HTTP", "8080"),
        ("TOLLGATE_PORT", "tcp://10.0.0.1:8080"),
        ("TOLLGATE_PEERS_PORT_9101_TCP_ADDR", "10.0.0.1"),
        ("PATH", "/bin"),
    ]);
    let expected = [
        "APISIX_ADMIN_KEY has no effect: calls to providers need no gateway",
        "DATABASE_URL has no effect: batches are stored in the data directory",
        "MAISD_CLEANUP_INTERVAL_HOURS has no effect: there is no equivalent setting",
        "RATE_LIMIT_DELAY has no effect: responses report the delay in `retry_after_ms`",
    ];
    assert_eq!(config.map(|config| config.warnings), Ok(expected.map(str::to_owned).to_vec()));
}

#[test]
fn names_of_the_older_optimiser_set_the_keys_that_mean_the_same() {
    let older = [
        ("MAISD_ENABLE_INTELLIGENT_CACHING", "False"),
        ("MAISD_CACHE_SIZE_MB", "50"),
        ("MAISD_DEDUP_WINDOW_SECONDS", "2"),
        ("MAISD_STATS_RETENTION_HOURS", "48"),
        ("MAISD_REDUCED_ERROR_RATE_THRESHOLD", "0.1"),
        ("MAISD_EMERGENCY_ERROR_RATE_THRESHOLD", "40"),
        ("MAISD_EMERGENCY_ERROR_COUNT_THRESHOLD", "12"),
        ("TOLLGATE_LLM__CACHE_MB", "70"),
    ];
    let config = load("llm: {cache_mb: 10}", &older, &[]);
    let seconds = Duration::from_secs;
    let expected = Llm {
        cache: false,
        cache_mb: 70,
        deduplication_window: seconds(2),
        retention: seconds(48 * 3_600),
        ..Llm::default()
    };
    assert_eq!(config.llm, expected);
    let modes = &config.modes;
    assert_eq!((modes.reduced.error_rate, modes.emergency.error_rate, modes.emergency.errors), (10.0, 40.0, 12));
}

#[test]
fn the_older_limiters_bucket_takes_the_place_of_the_default_tiers() {
    let limits = |file: &str, environment: &[(&str, &str)]| {
        let config = load(file, environment, &[]);
        let names: Vec<String> = config.limits.iter().map(|limit| limit.name.to_string()).collect();
        (names.join(" "), config.limits[0].algorithm.capacity(), config.warnings.join(" "))
    };
    let (capacity, rate) = (("TOKEN_BUCKET_CAPACITY", "7"), ("TOKEN_BUCKET_REFILL_RATE", "0.5"));
    assert_eq!(limits("log: info", &[capacity, rate]), ("default".to_owned(), 7, String::new()));
    assert_eq!(limits("log: info", &[rate]), ("default".to_owned(), 100, String::new()));
    let warning = "TOKEN_BUCKET_CAPACITY has no effect: the configuration file defines limits";
    let own = "rate_limits: {pro: {requests_per_minute: 5}}";
    assert_eq!(limits(own, &[capacity]), ("pro".to_owned(), 5, warning.to_owned()));

    let expiry = |file: &str| {
        let redis = load(file, &[("DEFAULT_EXPIRY", "90")], &[]).redis;
        redis.map(|redis| redis.mirror.expiry.as_secs())
    };
    assert_eq!(expiry("log: info"), None);
    assert_eq!(expiry("redis: {url: 'redis://a'}"), Some(90));
    assert_eq!(expiry("redis: {url: 'redis://a', mirror: {expiry: 30}}"), Some(90));
}

#[test]
fn labels_come_from_any_layer_and_an_empty_one_is_unset() {
    for (yaml, environment, arguments, expected) in [
        ("cluster: {region: eu-1, zone: ''}", &[][..], &[][..], (Some("eu-1"), None)),
        ("", &[("TOLLGATE_CLUSTER__ZONE", "01"), ("TOLLGATE_CLUSTER__REGION", "")], &[], (None, Some("01"))),
        ("cluster: {region: eu, zone: a}", &[], &["--region", "", "--zone", "US_1.b"], (None, Some("US_1.b"))),
    ] {
        let cluster = load(yaml, environment, arguments).cluster;
        assert_eq!((cluster.region.as_deref(), cluster.zone.as_deref()), expected, "{yaml}");
    }
}

#[test]
fn malformed_labels_are_rejected() {
    for (key, name) in [("zone", "$(ZONE)"), ("zone", "a "), ("region", "eu/a"), ("region", &"a".repeat(64))] {
        let error = Config::load(&flags(&[&format!("--{key}"), name]), variables(&[])).expect_err(name).to_string();
        assert!(error.contains(&format!("cluster.{key}: must be at most 63")), "{error}");
    }
}
