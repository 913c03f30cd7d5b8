//! Tests the decisions of the Envoy rate limit service, through `POST /json`. Windows last a year.

use std::fs;
use std::time::Duration;

use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, Place, SLOW_SYNC, patient_places, places};
use tollgate_test_support::http::{Answer, SendChecked, client};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

const RULES: &str = "
domain: web
descriptors:
  - {key: two, rate_limit: {unit: year, requests_per_unit: 2, name: basic}}
  - {key: ten, rate_limit: {unit: year, requests_per_unit: 10}, detailed_metric: true}
  - {key: banned, rate_limit: {unit: year, requests_per_unit: 0}}
  - {key: free, rate_limit: {unlimited: true, replaces: [{name: basic}]}}
  - {key: shadow, rate_limit: {unit: year, requests_per_unit: 2}, shadow_mode: true}
  - {key: shadow, value: banned, rate_limit: {unit: year, requests_per_unit: 0}, shadow_mode: true}
  - {key: small, rate_limit: {unit: year, requests_per_unit: 1}, quota_mode: true, metadata: {pool: {name: small}}}
  - {key: large, rate_limit: {unit: year, requests_per_unit: 2}, quota_mode: true, metadata: {pool: {name: large, n: 2}}}
  - {key: bucket, rate_limit: {unit: year, requests_per_unit: 1, algorithm: token_bucket, burst_limit: 3}}
  - {key: quick, rate_limit: {unit: day, requests_per_unit: 864000, algorithm: token_bucket, burst_limit: 2}}
  - {key: sliding, rate_limit: {unit: year, requests_per_unit: 2, algorithm: sliding_window}}
  - {key: leaky, rate_limit: {unit: year, requests_per_unit: 1, algorithm: leaky_bucket, burst_limit: 5}}
  - {key: paced, rate_limit: {unit: year, requests_per_unit: 10, algorithm: token_bucket}}
  - {key: hundred, rate_limit: {unit: year, requests_per_unit: 100}}
  - {key: priced, rate_limit: {unit: year, requests_per_unit: 10, count_denied: false}}
  - {key: remote_address, rate_limit: {unit: year, requests_per_unit: 10}}
  - {key: remote_address, value: '2001:db8::9', rate_limit: {unit: year, requests_per_unit: 100}}
  - {key: path, value: /login, rate_limit: {unit: year, requests_per_unit: 10}}
  - {key: path, value: '/login?probe*'}
  - {key: PATH, rate_limit: {unit: month, requests_per_unit: 20}}
  - {key: PATH, value: /SignIn, rate_limit: {unit: year, requests_per_unit: 100}}
  - {key: PATH, value: /API/*, share_threshold: true, rate_limit: {unit: year, requests_per_unit: 5}}
  - {key: PATH, value: /healthz, rate_limit: {unlimited: true}}
  - {key: PATH, value: /trial, shadow_mode: true, rate_limit: {unit: year, requests_per_unit: 2}}
";

/// Starts a node with [`RULES`] and further settings under `rls`.
pub(crate) fn start(settings: &str) -> Node {
    start_with("", settings)
}

/// Like [`start`], with top-level settings too.
fn start_with(top_level: &str, settings: &str) -> Node {
    let home = Home::with_config("");
    let rules = home.path().join("rules.yaml");
    fs::write(&rules, RULES).expect("the rules are written");
    home.write_config(&format!(
        "{top_level}\ncluster: {{deadline: 10s}}\nrls: {{address: '127.0.0.1:0', config: '{}', {settings}}}",
        rules.display()
    ));
    home.start()
}

/// Builds a request from descriptors of the form `key=value[:hits][@override]`.
fn request(descriptors: &str) -> Value {
    let descriptor = |text: &str| {
        let (text, limit) = text.split_once('@').map_or((text, None), |(text, limit)| (text, Some(limit)));
        let (text, hits) = text.split_once(':').map_or((text, None), |(text, hits)| (text, Some(hits)));
        let (key, value) = text.split_once('=').expect("a key and a value");
        json!({
            "entries": [{"key": key, "value": value}],
            "limit": limit.map(|limit| json!({"requestsPerUnit": limit, "unit": "YEAR"})),
            "hitsAddend": hits.map(|hits| hits.trim_start_matches('-')),
            "isNegativeHits": hits.map(|hits| hits.starts_with('-')),
        })
    };
    json!({"domain": "web", "descriptors": descriptors.split(' ').map(descriptor).collect::<Value>()})
}

/// Runs lines of `descriptors -> status results`. A result is `over`, the remaining hits, or `-` without a limit.
async fn check(node: &Node, script: &str) {
    check_with(async |body| node.post("/json", body).await, script).await;
}

/// Like [`check`], with a function that sends each request.
async fn check_with(send: impl AsyncFn(Value) -> Answer, script: &str) {
    for line in script.lines() {
        let (descriptors, expected) = line.trim().split_once(" -> ").expect("an arrow");
        let response = send(request(descriptors)).await;
        let results = response.body["statuses"].as_array().into_iter().flatten().map(|status| {
            assert_ne!(status["durationUntilReset"], "0s", "{line}");
            match status["limitRemaining"].as_u64() {
                _ if status["code"] == "OVER_LIMIT" => " over".to_owned(),
                None if status["currentLimit"].is_null() => " -".to_owned(),
                remaining => format!(" {}", remaining.unwrap_or(0)),
            }
        });
        assert_eq!(format!("{}{}", response.status, results.collect::<String>()), expected, "{line}: {response:?}");
    }
}

#[tokio::test]
async fn a_request_without_its_own_cost_charges_all_descriptors_or_none() {
    let script = "ten=a other=a two=a -> 200 9 - 1
        ten=a ten=a two=a -> 200 7 7 0
        ten=a two=a shadow=a -> 429 7 over 2
        ten=a banned=a -> 429 7 over
        ten=a two=b two=b two=b -> 429 7 over over over
        ten=a banned=a:0 -> 429 7 over
        ten=a:7 two=b shadow=a -> 200 0 1 1
        two=a free=a -> 200 - 4294967295
        bucket=a:3 sliding=a:2 -> 200 0 0
        bucket=a sliding=a -> 429 over over
        other=a@1 ten=a@12 -> 200 0 1
        other=a@1 -> 429 over
        ten=b ten=b@1 -> 429 over over
        shadow=b@0 -> 429 over";
    check(&start(""), script).await;
}

#[tokio::test]
async fn ipv6_addresses_share_the_bucket_of_their_network_unless_a_rule_names_one() {
    let node = start("");
    for (address, limit, remaining) in [
        ("2001:db8::1", None, 9),
        ("2001:db8::2", None, 8),
        ("2001:db8::3", Some(json!({"requestsPerUnit": 20, "unit": "YEAR"})), 17),
        ("2001:db8::9", None, 99),
        ("2001:db8:0:1::1", None, 9),
        ("192.0.2.1", None, 9),
        ("::ffff:192.0.2.1", None, 8),
        ("::ffff:192.0.2.2", None, 9),
    ] {
        let descriptor = json!({"entries": [{"key": "remote_address", "value": address}], "limit": limit});
        let response = node.post("/json", json!({"domain": "web", "descriptors": [descriptor]})).await;
        assert_eq!(response.body["statuses"][0]["limitRemaining"], remaining, "{address}");
    }
}

#[tokio::test]
async fn another_spelling_of_a_path_gets_its_rule_only_if_that_is_stricter() {
    let script = "path=/login -> 200 9
        path=/Login -> 200 8
        path=/login?next=/ -> 200 7
        path=//a/../%6Cogin/ -> 200 6
        path=/;a/login -> 200 5
        path=/login?probe -> 200 -
        path=/logins -> 200 -
        PATH=/SignIn -> 200 99
        PATH=/signin?a -> 200 98
        PATH=/API/a -> 200 4
        PATH=/api;a/b -> 200 3
        PATH=/login?a -> 200 19
        PATH=/healthz -> 200 4294967295
        PATH=/Healthz -> 200 19
        PATH=/trial?a -> 200 19";
    check(&start(""), script).await;
}

#[tokio::test]
async fn a_leaky_bucket_admits_its_capacity() {
    let script = "leaky=a -> 200 4
        leaky=a -> 200 3
        leaky=a:3 -> 200 0
        leaky=a -> 429 over";
    check(&start(""), script).await;
}

#[tokio::test]
async fn shadow_rules_never_deny_and_quotas_deny_only_together() {
    let script = "shadow=a:2 ten=a -> 200 0 9
        shadow=a ten=a -> 200 0 8
        shadow=b:3 shadow=banned ten=a -> 200 0 0 7
        small=a large=a ten=a -> 200 0 1 6
        small=a large=a banned=a -> 429 over 1 over
        small=a large=a ten=a -> 200 over 0 5
        small=a large=a ten=a -> 429 over over 5
        small=b:2 large=b:2 ten=a -> 200 over 0 4
        small=b -> 429 over";
    let node = start("");
    check(&node, script).await;

    let metrics = node.metrics().await;
    for line in [r#"shadow_mode_total{domain="web",rule="shadow"} 2"#, r#"hits_total{domain="web",rule="ten_a"} 7"#] {
        assert!(metrics.contains(&format!("tollgate_rls_{line}\n")), "{line}: {metrics}");
    }
}

#[tokio::test]
async fn quota_mode_makes_every_descriptor_a_quota() {
    let script = "two=a:2 ten=a:9 -> 200 0 1
        two=a ten=a -> 200 over 0
        two=a ten=a -> 429 over over
        ten=a free=a -> 429 over 4294967295
        ten=a other=a -> 200 over -";
    check(&start("quota_mode: true"), script).await;
}

#[tokio::test]
async fn a_report_counts_against_all_its_limits_even_if_it_does_not_fit() {
    let script = "ten=a -> 200 9
        ten=a:6 -> 200 3
        ten=a -> 200 2
        ten=a:6 -> 429 over
        ten=a -> 429 over
        ten=b:15 hundred=b:15 two=b -> 429 over 85 1
        ten=b:5 hundred=b:5 banned=b:5 -> 429 over 80 over
        ten=b:-10 -> 200 0
        ten=b:-1 -> 200 1
        ten=c:18446744073709551615 hundred=b:-20 -> 429 over 100
        ten=c -> 429 over
        paced=a:6 sliding=a:1 -> 200 4 1
        paced=a:6 sliding=a:4 -> 429 over over
        paced=a:-2 sliding=a:-3 -> 200 0 0
        paced=a sliding=a -> 429 over over
        paced=a:-1 sliding=a:-1 -> 200 1 1
        other=a:3@2 -> 429 over
        other=a@2 -> 429 over";
    let node = start("");
    check(&node, script).await;

    // The request's cost is a cost of its own too.
    let mut report = request("ten=d hundred=d");
    report["hitsAddend"] = json!(15);
    assert_eq!(node.post("/json", report).await.status, 429);
    check(&node, "hundred=d:0 -> 200 85").await;
    check(&node.kill_and_restart(), "ten=a -> 429 over\nten=d:0 -> 429 over\nten=new:0 -> 200 10").await;
}

#[tokio::test]
async fn concurrent_reports_are_all_counted() {
    let node = start("");
    join_all((0..20).map(|_| node.post("/json", request("ten=a:4 hundred=a:4")))).await;

    // A report does not wait for the debts that are ahead of it. An override reveals usage beyond the limit.
    let remaining =
        async || node.post("/json", request("ten=a:0@100")).await.body["statuses"][0]["limitRemaining"].take();
    until("all debts are written", Duration::from_secs(30), async || remaining().await == 20).await;
    check(&node, "hundred=a:0 -> 200 20\nten=a:-70 -> 200 0\nten=a:0 -> 200 0\nten=a:-1 -> 200 1").await;
}

#[tokio::test]
async fn queued_usage_is_offset_by_refunds_and_survives_a_stop() {
    let node = start("");

    // Each excess takes a write, until the pace delays them. A probe then shows only the hits that fitted.
    for round in 0.. {
        let reports: Vec<_> = (0..400).map(|bucket| format!("ten={round}-{bucket}:11")).collect();
        assert_eq!(node.post("/json", request(&reports.join(" "))).await.status, 429);
        let probe = node.post("/json", request(&format!("ten={round}-399:0@100"))).await;
        if probe.body["statuses"][0]["limitRemaining"] == 90 {
            break;
        }
        assert!(round < 20, "the pace delays no write");
    }
    let script = "ten=a:15 ten=b:15 ten=c:15 -> 429 over over over
        ten=a:-3 ten=b:-12 ten=c:-5 -> 200 0 7 0
        ten=a:0 -> 429 over
        ten=c:0 -> 200 0";
    check(&node, script).await;

    let (code, log, home) = node.stop();
    assert_eq!(code, Some(0), "{log}");
    check(&home.start(), "ten=a:0@100 ten=b:0@100 ten=c:0@100 -> 200 88 97 90").await;
}

/// Runs a script while a report that raises the usage of `ten=a` from 10 to 15 is applied, but not committed.
async fn check_during_commit(script: &str) {
    let rules = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&rules, RULES).expect("the rules are written");
    let place = places(1).remove(0).with("TOLLGATE_CLUSTER__DEADLINE", "10s").with_rls(rules.path());
    let Some(place) = place.with_slow_syncs(SLOW_SYNC) else { return };
    let cluster = Cluster::of(&[place]).await;
    let send = async |body| cluster.post(1, "/json", body).await;
    check_with(&send, "ten=a:10 -> 200 0\nten=a:0@100 -> 200 90").await;

    let during_commit = async {
        let is_applied = async || send(request("ten=a:0@100")).await.body["statuses"][0]["limitRemaining"] == 85;
        until("the report is applied", Duration::from_secs(30), is_applied).await;
        check_with(&send, script).await;
    };
    tokio::join!(check_with(&send, "ten=a:5 -> 429 over"), during_commit);
}

#[tokio::test]
async fn a_check_passes_after_the_refund_of_an_excess_that_is_committing() {
    check_during_commit("ten=a:-5 -> 200 0\nten=a:0 -> 200 0").await;
}

#[tokio::test]
async fn a_refund_does_not_overtake_a_queued_report() {
    check_during_commit("ten=a:60 -> 429 over\nten=a:-68 -> 200 3\nten=a:0 -> 200 3").await;
}

#[tokio::test]
async fn denied_hits_count_up_to_a_ceiling_unless_the_rule_opts_out() {
    let script = "paced=a:500 -> 429 over
        paced=a:500 -> 429 over
        paced=a:-91 -> 200 1
        two=a:30 -> 429 over
        two=a:30 -> 429 over
        two=a:-29 -> 200 1
        priced=a:6 -> 200 4
        priced=a:6 ten=a:6 -> 429 over 4
        priced=a:1 ten=a:6 -> 429 4 over
        priced=a:4 -> 200 0
        priced=a:0 -> 429 over";
    check(&start(""), script).await;
}

#[tokio::test]
async fn checks_fail_after_reported_usage_exceeds_the_limit() {
    let script = "ten=a:0 -> 200 10
        ten=a:6 -> 200 4
        ten=a:0 -> 200 4
        ten=a:6 -> 429 over
        ten=a:0 two=a -> 429 over 2
        two=a:2 -> 200 0
        two=a:0 ten=b -> 200 0 9
        two=a -> 429 over
        two=a:0 -> 429 over
        ten=c:12 -> 429 over
        ten=c:-1 -> 200 0
        ten=c:0 -> 429 over
        banned=a:0 -> 429 over
        ten=a:-2 banned=a -> 429 0 over
        ten=a:-1 -> 200 0
        ten=a:0 -> 429 over
        ten=a:-1 -> 200 0
        ten=a:0 -> 200 0
        ten=a:-99 -> 200 10
        sliding=a:2 bucket=a:3 -> 200 0 0
        sliding=a:0 bucket=a:0 -> 429 over over";
    let node = start("");
    check(&node, script).await;
    check(&node.kill_and_restart(), "ten=c:0 -> 429 over\ntwo=a -> 429 over\nten=new:0 -> 200 10").await;
}

#[tokio::test]
async fn a_check_passes_again_when_a_token_bucket_has_refilled() {
    let node = start("");
    check(&node, "bucket=a:4 -> 429 over\nbucket=a:0 -> 429 over\nquick=a:3 -> 429 over").await;
    let passes = async { while node.post("/json", request("quick=a:0")).await.status != 200 {} };
    tokio::time::timeout(Duration::from_secs(60), passes).await.expect("the bucket refills in 200 ms");
}

#[tokio::test]
async fn statistics_and_their_names_are_those_of_the_reference_service() {
    let node = start("shadow_mode: true");
    check(&node, "ten=10.0.0.1:8 -> 200 2\nten=10.0.0.1:5 -> 200 over\ntwo=a two=a two=a -> 200 over over over").await;
    node.post("/json", json!({"domain": "other", "descriptors": [{}, {}]})).await;
    node.post("/json", json!({})).await;

    let metrics = node.metrics().await;
    let counters = ["total_hits", "within_limit", "near_limit", "over_limit", "shadow_mode"];
    for (rule, key, counts) in [("ten_10.0.0.1", "ten_10_0_0_1", [13, 8, 2, 3, 0]), ("two", "two", [3, 2, 1, 1, 0])] {
        for (name, count) in counters.into_iter().zip(counts) {
            let own = format!("tollgate_rls_{}_total{{domain=\"web\",rule=\"{rule}\"}}", name.replace("total_", ""));
            let reference = format!("ratelimit_service_rate_limit_{name}{{domain=\"web\",key1=\"{key}\"}}");
            for series in [own, reference] {
                assert!(metrics.contains(&format!("\n{series} {count}\n")), "{series} is not {count}: {metrics}");
            }
        }
    }
    for line in [
        "tollgate_rls_global_shadow_mode_total 2",
        "tollgate_rls_domain_not_found_total 2",
        "ratelimit_service_config_load_success 1",
        "ratelimit_service_should_rate_limit_error{err_type=\"service_error\"} 1",
    ] {
        assert!(metrics.contains(&format!("\n{line}\n")), "{line}: {metrics}");
    }
}

/// Compares all hits of a rule, and those within, near and over its limit.
async fn check_statistics(node: &Node, rule: &str, expected: [u64; 4]) {
    let metrics = node.metrics().await;
    for (name, count) in ["hits", "within_limit", "near_limit", "over_limit"].into_iter().zip(expected) {
        let line = format!("\ntollgate_rls_{name}_total{{domain=\"web\",rule=\"{rule}\"}} {count}\n");
        assert!(metrics.contains(&line), "{line}: {metrics}");
    }
}

#[tokio::test]
async fn hits_that_another_descriptor_denies_fill_the_statistics_but_not_the_bucket() {
    let node = start("");
    check(&node, &"ten=a priced=a banned=a -> 429 10 10 over\n".repeat(20)).await;
    check_statistics(&node, "ten_a", [20, 10, 2, 10]).await;
    check_statistics(&node, "priced", [20, 20, 0, 0]).await;

    check(&node, "ten=a -> 200 9").await;
    check_statistics(&node, "ten_a", [21, 11, 2, 10]).await;

    check(&node, "ten=b:7 -> 200 3").await;
    check(&node, &"ten=b ten=b banned=a -> 429 3 3 over\n".repeat(2)).await;
    check_statistics(&node, "ten_b", [11, 10, 2, 1]).await;
}

#[tokio::test]
async fn overrides_are_counted_by_value_until_the_names_run_out() {
    let node = start("");
    check(&node, "plan=gold@1 -> 200 0\nplan=gold@1 -> 429 over").await;
    check_statistics(&node, "plan_gold", [2, 1, 1, 1]).await;

    // `plan_gold` leaves 999 of the 1,000 names.
    for first in (0..1_000).step_by(10) {
        let descriptors: Vec<_> = (first..first + 10).map(|value| format!("plan={value}@100")).collect();
        assert_eq!(node.post("/json", request(&descriptors.join(" "))).await.status, 200);
    }
    check_statistics(&node, "plan_998", [1, 1, 0, 0]).await;
    check_statistics(&node, "plan", [1, 1, 0, 0]).await;
}

#[tokio::test]
async fn the_near_limit_ratio_moves_the_threshold() {
    let node = start("near_limit_ratio: 0.5");
    check(&node, "hundred=a:60 -> 200 40").await;
    assert!(node.metrics().await.contains("tollgate_rls_near_limit_total{domain=\"web\",rule=\"hundred\"} 10\n"));
}

#[tokio::test]
async fn the_routes_accept_the_name_of_the_reference_service_except_from_browsers() {
    let node = start("");
    for (method, path, origin, expected) in [
        (Method::GET, "/healthcheck", None, 200),
        (Method::POST, "/json", None, 200),
        (Method::POST, "/json", Some("http://ratelimit:8080"), 421),
        (Method::GET, "/v1/limits", None, 421),
    ] {
        let call = client().request(method, format!("{}{path}", node.url)).header("host", "ratelimit:8080");
        let call = origin.into_iter().fold(call, |call, origin| call.header("origin", origin));
        let response = call.body(request("ten=a").to_string()).send_checked().await.expect("a response");
        assert_eq!(response.status(), expected, "{path} from {origin:?}");
    }
}

#[tokio::test]
async fn wrong_tokens_never_look_like_a_denial() {
    let node = start("");
    for attempt in 0..15 {
        let call = client().post(format!("{}/json", node.url)).bearer_auth("tg_wrong");
        let response = call.body(request("ten=a").to_string()).send_checked().await.expect("a response");
        assert_eq!(response.status(), 401, "attempt {attempt}");
    }
    let errors = "tollgate_protocol_errors_total{protocol=\"rls\",reason=\"unauthorized\"} 15\n";
    assert!(node.metrics().await.contains(errors));
}

#[tokio::test]
async fn responses_carry_headers_and_metadata_on_request() {
    let node = start("response_headers: true, limit_header: X-Limit, dynamic_metadata: true, shadow_mode: true");
    for pool in ["small", "large"] {
        let body = node.post("/json", request("ten=a small=a large=a")).await.body;
        assert_eq!(body["dynamicMetadata"]["metadata"], json!({"pool": {"name": pool, "n": 2}}), "{body}");
        assert_eq!(body["dynamicMetadata"]["descriptors"][0], json!({"entries": ["ten=a"]}));
        assert_eq!(body["responseHeadersToAdd"][0], json!({"key": "X-Limit", "value": "1"}));
        assert_eq!(body["responseHeadersToAdd"][1], json!({"key": "RateLimit-Remaining", "value": "0"}));
    }
    check(&node, "banned=a -> 200 over").await;
}

#[tokio::test]
async fn invalid_requests_are_errors_and_unknown_domains_are_allowed() {
    let node = start("");
    for (body, status, detail) in [
        (json!({}), 400, "rate limit domain must not be empty"),
        (json!({"domain": "web"}), 400, "rate limit descriptor list must not be empty"),
        (json!({"domain": "web", "descriptors": [{"limit": {}}]}), 400, "unit of a limit override"),
        (json!({"domain": "web", "descriptors": vec![json!({}); 1_001]}), 413, "1000 descriptors"),
    ] {
        let response = node.post("/json", body).await;
        assert!(response.status == status && response.body["detail"].to_string().contains(detail), "{response:?}");
    }
    let unknown = node.post("/json", json!({"domain": "other", "descriptors": [{}]})).await;
    assert_eq!(unknown.body, json!({"overallCode": "OK", "statuses": [{"code": "OK"}]}));

    node.post("/v1/tokens", json!({"name": "admin", "scopes": ["admin"]})).await;
    assert_eq!(node.post("/json", request("two=a")).await.status, 401);
    assert_eq!(node.send(Method::GET, "/healthcheck", "").await.text().await.expect("a body"), "OK");
}

#[tokio::test]
async fn nodes_share_an_excess_and_fail_without_a_quorum() {
    let rules = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&rules, RULES).expect("the rules are written");
    let places: Vec<_> = patient_places(3).into_iter().map(|place| place.with_rls(rules.path())).collect();
    let mut cluster = Cluster::of(&places).await;

    // An election can fail an attempt, so each one has its own bucket.
    for attempt in 0.. {
        let mut statuses = Vec::new();
        for (node, hits) in [(1, 6), (2, 0), (2, 6), (3, 0), (1, 1)] {
            statuses.push(cluster.post(node, "/json", request(&format!("ten={attempt}:{hits}"))).await.status);
        }
        if statuses == [200, 200, 429, 429, 429] {
            break;
        }
        assert!(attempt < 20, "{statuses:?}");
        cluster.exact().await;
    }

    cluster.kill(2);
    cluster.kill(3);
    for attempt in 0.. {
        // The survivor can decide until its lease ends.
        let response = cluster.post(1, "/json", request(&format!("two={attempt}"))).await;
        if response.status == 503 {
            break;
        }
        assert!(response.status == 200 && attempt < 100_000, "{response:?}");
    }
}

#[tokio::test]
async fn reports_create_no_buckets_on_a_full_node() {
    let node = start_with("max_buckets: 100", "");
    for key in 0.. {
        if node.post("/json", request(&format!("two={key}"))).await.status == 503 {
            break;
        }
        assert!(key < 100_000, "the node never gets full");
    }

    // A refund shows whether the bucket exists.
    node.post("/json", request("ten=new:15")).await;
    check(&node, "ten=new:-1 -> 200 10").await;
}

#[tokio::test]
async fn a_report_uses_up_the_local_share_without_a_quorum() {
    let rules = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&rules, RULES).expect("the rules are written");
    let local = |place: Place| place.with_rls(rules.path()).with("TOLLGATE_RLS__ON_UNAVAILABLE", "local");
    let mut cluster = Cluster::of(&places(3).into_iter().map(local).collect::<Vec<_>>()).await;
    cluster.kill(2);
    cluster.kill(3);

    // A third of 100 is the node's share. The survivor can decide until its lease ends.
    let status = async |descriptors: String| cluster.post(1, "/json", request(&descriptors)).await.status;
    for key in 0.. {
        if [status(format!("hundred={key}:20")).await, status(format!("hundred={key}:20")).await] == [200, 429] {
            assert_eq!(status(format!("hundred={key}")).await, 429);
            break;
        }
        assert!(key < 10_000, "the node never falls back to its share");
    }
}
