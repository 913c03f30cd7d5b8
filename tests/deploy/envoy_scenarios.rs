//! Runs the features that envoyproxy/ratelimit's integration tests cover, and reports of usage, behind a real Envoy.

use std::time::Duration;

use serde_json::{Value, json};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

use crate::envoy::{Envoy, Setup, filter};
use crate::tools::write;

const VISITOR: &str = "127.0.0.1";

/// Windows last a year, so that none ends during a test.
const RULES: &str = "
domain: web
descriptors:
  - key: tenant
    descriptors:
      - {key: action, rate_limit: {unit: year, requests_per_unit: 3}}
      - {key: action, value: trial, rate_limit: {unit: year, requests_per_unit: 1}, shadow_mode: true}
      - {key: action, value: export, rate_limit: {unit: year, requests_per_unit: 1, name: export}}
      - {key: action, value: purge, rate_limit: {unit: year, requests_per_unit: 0, name: purge}}
  - {key: partner, rate_limit: {unit: year, requests_per_unit: 2, replaces: [{name: export}, {name: purge}]}}
  - {key: user, rate_limit: {unit: year, requests_per_unit: 2}, detailed_metric: true}
  - {key: pool, value: small, rate_limit: {unit: year, requests_per_unit: 1}, quota_mode: true, metadata: {pool: small}}
  - {key: pool, value: large, rate_limit: {unit: year, requests_per_unit: 2}, quota_mode: true, metadata: {pool: large}}
  - {key: short, rate_limit: {unit: year, requests_per_unit: 1000}}
  - {key: long, rate_limit: {unit: year, requests_per_unit: 100000}}
  - {key: paced, rate_limit: {unit: year, requests_per_unit: 1000, algorithm: token_bucket}}
  - {key: sliding, rate_limit: {unit: year, requests_per_unit: 1000, algorithm: sliding_window}}
";

fn start(rate_limits: &[Value]) -> Option<(Node, Envoy)> {
    let home = Home::with_config("");
    let rules = home.path().join("rules.yaml");
    write(&rules, RULES);
    let settings = format!("address: '127.0.0.1:0', dynamic_metadata: true, config: '{}'", rules.display());
    home.write_config(&format!("cluster: {{deadline: 10s}}\nrls: {{{settings}}}"));
    let node = home.start();

    let filter = filter(&json!({"rate_limits": rate_limits, "enable_x_ratelimit_headers": "DRAFT_VERSION_03"}));
    let pool = json!({"key": "pool", "value": "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:metadata:pool)%"});
    let virtual_host = json!({"response_headers_to_add": [{"header": pool}]});
    let envoy = Envoy::start(&node, &Setup { filter, virtual_host, token: "" })?;
    Some((node, envoy))
}

/// A descriptor with an entry for each of these request headers. Envoy omits it if one is missing.
fn by(headers: &[&str]) -> Value {
    let action = |name: &&str| json!({"request_headers": {"header_name": name, "descriptor_key": name}});
    json!({"actions": Value::from_iter(headers.iter().map(action))})
}

/// The descriptor of the pool that a request header names.
fn pool(header: &str) -> Value {
    json!({"actions": [{"request_headers": {"header_name": header, "descriptor_key": "pool"}}]})
}

fn with(mut descriptor: Value, field: &str, value: Value) -> Value {
    descriptor[field] = value;
    descriptor
}

/// Waits until a rule has counted this many hits. Envoy sends a report after its response.
async fn until_counted(node: &Node, rule: &str, hits: u64) {
    let line = format!("ratelimit_service_rate_limit_total_hits{{domain=\"web\",key1=\"{rule}\"}} {hits}\n");
    until(&line, Duration::from_secs(60), async || node.metrics().await.contains(&line)).await;
}

#[tokio::test]
async fn limits_shadow_rules_replacements_and_quotas() {
    let descriptors = [by(&["tenant", "action"]), by(&["partner"]), by(&["user"]), pool("first"), pool("second")];
    let Some((node, envoy)) = start(&descriptors) else { return };
    for (headers, expected) in [
        ("tenant:a action:read", "200 200 200 429"),
        ("tenant:a action:trial", "200 200 200"),
        ("tenant:a action:purge", "429"),
        ("tenant:a action:purge partner:a", "200 200 429"),
        ("tenant:a action:export partner:b", "200 200 429"),
        ("tenant:a action:export", "200 429"),
        ("user:ada", "200 200 429"),
        ("first:small second:large", "200 200 429"),
    ] {
        assert_eq!(envoy.statuses(VISITOR, headers, expected.split(' ').count()), expected, "{headers}");
    }
    let shadowed = envoy.send(VISITOR, "tenant:a action:trial");
    assert!(shadowed.starts_with("http/1.1 200") && shadowed.contains("x-ratelimit-remaining: 0"), "{shadowed}");

    let metrics = node.metrics().await;
    for line in [
        r#"rate_limit_over_limit{domain="web",key1="user_ada"} 1"#,
        r#"rate_limit_shadow_mode{domain="web",key1="tenant",key2="action_trial"} 3"#,
        r#"total_requests{grpc_method="ShouldRateLimit"} 23"#,
        r#"response_time_seconds_count{grpc_method="ShouldRateLimit"} 23"#,
    ] {
        assert!(metrics.contains(&format!("ratelimit_service_{line}\n")), "{line}: {metrics}");
    }
}

#[tokio::test]
async fn reports_use_up_one_quota_after_the_other() {
    let path = json!({"key": "envoy.filters.http.ratelimit", "path": [{"key": "metadata"}, {"key": "pool"}]});
    let served = json!({"actions": [{"metadata": {"descriptor_key": "pool", "metadata_key": path}}]});
    let served = with(served, "apply_on_stream_done", true.into());

    // A report has its own cost, or the default one.
    for report in [with(served.clone(), "hits_addend", json!({"number": 1})), served] {
        let check = |header| with(pool(header), "hits_addend", json!({"number": 0}));
        let Some((node, envoy)) = start(&[check("first"), check("second"), report]) else { return };
        for (pool, hits) in [("small", 1), ("small", 2), ("large", 1), ("large", 2), ("large", 3)] {
            let response = envoy.send(VISITOR, "first:small second:large");
            assert!(response.contains(&format!("\npool: {pool}\r")), "{pool} {hits}: {response}");
            until_counted(&node, &format!("pool_{pool}"), hits).await;
        }
        assert_eq!(envoy.statuses(VISITOR, "first:small second:large", 1), "429");
    }
}

#[tokio::test]
async fn usage_beyond_a_limit_stops_checks_of_one_hit_and_counts_against_other_limits() {
    let report = |key| {
        with(with(by(&[key]), "apply_on_stream_done", true.into()), "hits_addend", json!({"format": "%REQ(usage)%"}))
    };
    let descriptors = ["short", "long", "paced", "sliding"].map(|key| [by(&[key]), report(key)]);
    let Some((node, envoy)) = start(descriptors.as_flattened()) else { return };

    assert_eq!(envoy.statuses(VISITOR, "short:b long:b usage:1500", 1), "200");
    until_counted(&node, "long", 1_501).await;
    let response = envoy.send(VISITOR, "long:b");
    assert!(response.contains("x-ratelimit-remaining: 98498\r"), "{response}");

    for (key, before) in [("short", 1_501), ("paced", 0), ("sliding", 0)] {
        let headers = format!("{key}:a usage:600");
        for served in 1..=2 {
            assert_eq!(envoy.statuses(VISITOR, &headers, 1), "200", "{key}");
            until_counted(&node, key, before + 601 * served).await;
        }
        assert_eq!(envoy.statuses(VISITOR, &headers, 3), "429 429 429", "{key}");
    }
}
