//! An edit of a limit keeps what it does not mention, and keeps the usage.

use reqwest::Method;
use rustix::process::Signal;
use serde_json::{Value, json};
use tollgate_test_support::node::{Home, Node};

use crate::limit_review::{assert_has, with_file};
use crate::reload::until_limits_are;

async fn spend(node: &Node, units: u64) {
    let request = json!({"endpoint": "e", "labels": {"user": "7", "org": "7"}, "cost": units});
    assert_eq!(node.post("/v1/acquire", request).await.status, 200);
}

/// The units that user 7 of org 7 has left.
async fn left(node: &Node) -> Value {
    let peek = json!({"endpoint": "e", "labels": {"user": "7", "org": "7"}, "cost": 0});
    node.post("/v1/acquire", peek).await.body["limits"][0]["remaining"].take()
}

#[tokio::test]
async fn a_daily_rate_is_the_most_that_passes_in_a_day() {
    let node = Home::with_config("limits: [{name: daily, by: user, rate: 1000/day}]").start();
    spend(&node, 1_000).await;

    // A token bucket would admit the next request after 86 seconds.
    let denied = node.acquire("7").await;
    assert!(denied.body["retry_after_ms"].as_u64() > Some(86_000_000), "{}", denied.body);
}

#[tokio::test]
async fn a_new_rate_leaves_a_budget_a_budget() {
    let node = Node::start();
    let budget = json!({
        "match": {"team": "search"}, "unit": "cost_micros", "algorithm": "fixed_window", "calendar": "Europe/Berlin",
        "rate": "10000/day", "on_unavailable": "deny", "max_debt": 5,
    });
    node.put_limit("team.search.day", budget).await;
    let mut expected = node.get("/v1/limits/team.search.day").await.body;

    with_file(&node, "limits put", "{name: team.search.day, rate: 30000/day}", 0);
    expected["rate"] = json!(30_000);
    assert_eq!(node.get("/v1/limits/team.search.day").await.body, expected);

    let error = with_file(&node, "limits put", "{name: team.search.day, rate: 30/hour}", 2);
    assert_has(&error, &["with `calendar`", "keeps the fields that you omit"]);
}

#[tokio::test]
async fn another_algorithm_keeps_the_usage_also_through_a_crash() {
    let node = Node::start();
    node.put_limit("a", json!({"by": "user", "rate": "9/month"})).await;
    let edits = [
        "algorithm: token_bucket",
        "algorithm: fixed_window, calendar: utc, per: 1mo",
        "algorithm: sliding_window",
        "burst_limit: 9",
    ];
    for (fields, spent) in edits.into_iter().zip(1..) {
        spend(&node, 1).await;
        with_file(&node, "limits put", &format!("{{name: a, {fields}}}"), 0);
        assert_eq!(left(&node).await, 9 - spent, "{fields}");
    }
    assert_eq!(left(&node.kill_and_restart()).await, 5);
}

#[tokio::test]
async fn a_rename_in_the_file_keeps_the_usage() {
    for by in ["by: user, ", ""] {
        let file = |name: &str| format!("rate_limits: {{}}\nlimits: [{{name: {name}, {by}rate: 5/day}}]\n");
        let node = Home::with_config(&file("old")).start();
        spend(&node, 3).await;
        node.home.write_config(&file("new"));
        node.signal(Signal::HUP);
        until_limits_are(&node, &["new"]).await;
        assert_eq!(left(&node).await, 2);

        node.home.write_config(&file("newer"));
        let node = node.kill_and_restart();
        assert_eq!(
            (node.admitted("7").await, &node.get("/v1/limits").await.body["limits"][0]["source"]),
            (2, &json!("file"))
        );
    }
}

#[tokio::test]
async fn an_edit_that_resets_the_usage_is_announced_and_needs_force() {
    let node = Node::start();
    node.put_limit("a", json!({"by": "user", "rate": "5/day"})).await;
    spend(&node, 3).await;

    for (fields, reason) in [
        ("by: org, rate: 5/day", "by: a change from user to org resets the usage of `a`"),
        ("unit: tokens", "unit: a change from requests to tokens"),
        ("algorithm: concurrency, burst_limit: 5", "algorithm: a change from sliding_window to concurrency"),
    ] {
        let single = format!("{{name: a, {fields}}}");
        assert_has(&with_file(&node, "limits put", &single, 2), &[reason, "--force"]);
        assert_eq!(left(&node).await, 2, "{fields}");
    }
    let (edit, list) = ("{name: a, by: org, rate: 5/day}", "limits:\n- {name: b, rate: 1/s}\n- {name: a, rate: 5/day}");
    assert_has(&with_file(&node, "what-if", edit, 0), &["resets the usage of `a`", "--force"]);
    assert_has(&with_file(&node, "limits put", list, 2), &["new.yaml:3", "from user to no label", "--force"]);
    assert_eq!(node.get("/v1/limits/b").await.status, 404);

    // Org 7 is not user 7, whose usage returns with the old labels.
    with_file(&node, "limits put --force", edit, 0);
    assert_eq!(left(&node).await, 5);
    let undone = node.send(Method::PUT, "/v1/limits/a", json!({"by": "user", "rate": "5/day"}).to_string()).await;
    assert_has(undone.headers()["tollgate-warning"].to_str().expect("ASCII"), &["from org to user"]);
    assert_eq!(left(&node).await, 2);
}

#[tokio::test]
async fn a_list_of_limits_or_tokens_is_one_log_entry() {
    let node = Node::start();
    let token = |number: usize| json!({"id": format!("{number:012}"), "name": format!("t{number}"), "scopes": ["read"], "prefixes": [], "labels": {}, "created_ms": 1});
    let limit =
        |number: usize| json!({"name": format!("l{number}"), "match": {"user": number.to_string()}, "rate": "5/day"});
    for (key, list) in [("limits", Vec::from_iter((0..2_000).map(limit))), ("tokens", (0..2_000).map(token).collect())]
    {
        let restored = node.post("/v1/restore", json!({key: list})).await;
        assert_eq!(restored.status, 200, "{}", restored.body);
        assert!(node.get(&format!("/v1/{key}")).await.body[key].as_array().expect("a list").len() >= 2_000);

        // The entries of one change have one time.
        let audit = node.get("/v1/audit?limit=1000").await.body;
        let times: Vec<_> = audit["entries"].as_array().expect("entries").iter().map(|it| &it["at_ms"]).collect();
        assert!(times.len() == 1_000 && times.iter().all(|time| time.is_u64() && *time == times[0]), "{key}");
    }

    let backup = json!({"limits": [limit(2_000)], "tokens": Vec::from_iter((2_000..10_001).map(token))});
    assert_eq!(node.post("/v1/restore", backup).await.status, 409);
    assert_eq!(node.get("/v1/limits/l2000").await.status, 404, "a backup with too many tokens changes nothing");
}

#[tokio::test]
async fn an_inline_limit_keeps_its_usage_when_a_burst_is_added_or_removed() {
    let mut node = Node::start();
    let (window, bucket) = (json!({"rate": "9/day"}), json!({"rate": "9/day", "burst_limit": 9}));
    for (limit, spent) in [&window, &bucket, &window, &bucket].into_iter().zip(1..) {
        let answer = node.post("/v1/acquire", json!({"endpoint": "e", "limit": limit})).await;
        assert_eq!(answer.body["remaining"], 9 - spent, "{limit}");
        node = node.kill_and_restart();
    }
}
