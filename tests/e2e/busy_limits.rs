//! Limits under load, whose usage is committed behind their requests.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::node::{Home, Node};

const CONFIG: &str = "
cluster: {shards: 2, deadline: 5s}
limits:
  - {name: throttle, by: [user], algorithm: sliding_window, rate: 200, per: 1h}
  - {name: quota, by: [user], match: {endpoint: both}, algorithm: sliding_window, rate: 150, per: 1d}
";

/// Sends one list, and returns which of its requests were admitted.
async fn decide(node: &Node, requests: impl Iterator<Item = Value>) -> Vec<bool> {
    let response = node.post("/v1/acquire_many", json!({"requests": requests.collect::<Vec<_>>()})).await;
    let results = response.body["results"].as_array().expect("a list of results");
    results.iter().map(|result| result["allowed"].as_bool().unwrap_or_else(|| panic!("{result}"))).collect()
}

fn request(endpoint: &str, user: u64, cost: u64) -> Value {
    json!({"endpoint": endpoint, "labels": {"user": user}, "cost": cost})
}

async fn remaining(node: &Node, limit: &str, user: u64) -> u64 {
    node.get(&format!("/v1/buckets/{limit}?user={user}")).await.body["remaining"].as_u64().expect("a bucket")
}

/// A node at which user 1 has spent one unit, right after many others.
async fn busy_node() -> Node {
    let node = Home::with_config(CONFIG).start();
    for first in [1_000, 2_000, 3_000] {
        decide(&node, (first..first + 200).map(|user| request("both", user, 1))).await;
    }
    assert_eq!(node.acquire("1").await.status, 200);
    node
}

#[tokio::test]
async fn a_crash_costs_a_quota_nothing_and_a_throttle_a_tenth_until_a_reset_or_a_lower_rate() {
    let node = busy_node().await.kill_and_restart();
    assert_eq!((remaining(&node, "quota", 2).await, remaining(&node, "quota", 3_199).await), (150, 149));
    assert!((180..=199).contains(&remaining(&node, "throttle", 1).await));
    assert!((181..=200).contains(&remaining(&node, "throttle", 2).await));

    assert!(node.call(Method::DELETE, "/v1/buckets/throttle?user=1", Value::Null).await.status < 300);
    assert_eq!(remaining(&node, "throttle", 1).await, 200);
    node.put_limit("throttle", json!({"by": ["user"], "algorithm": "sliding_window", "rate": 5, "per": "1h"})).await;
    assert_eq!(remaining(&node, "throttle", 2).await, 5);
}

#[tokio::test]
async fn an_inline_quota_keeps_its_usage_and_its_refunds_through_a_crash_and_accepts_max_loss() {
    let (node, quota) = (Node::start(), json!({"rate": 1_000, "per": "30d"}));
    let body = |cost: u64, limit: &Value| json!({"endpoint": "e", "cost": cost, "limit": limit});
    let reserved = node.post("/v1/reserve", body(200, &quota)).await;
    assert_eq!(node.post("/v1/acquire", body(1, &quota)).await.body["remaining"], 799);

    let node = node.kill_and_restart();
    let settled = node.post("/v1/settle", json!({"reservation": reserved.body["reservation"], "actual": 50})).await;
    assert_eq!(settled.status, 200, "{}", settled.body);
    let faster = json!({"rate": 1_000, "per": "30d", "max_loss": 5});
    assert_eq!(node.post("/v1/acquire", body(1, &faster)).await.body["remaining"], 948);

    let node = node.kill_and_restart();
    assert_eq!(node.post("/v1/acquire", body(0, &faster)).await.body["remaining"], 943);
}

#[tokio::test]
async fn a_change_and_a_clean_restart_cost_nothing() {
    let node = busy_node().await;
    node.put_limit("throttle", json!({"by": ["user"], "algorithm": "sliding_window", "rate": 300, "per": "30m"})).await;
    decide(&node, (1..200).map(|user| request("e", user, 1))).await;
    let node = node.stop().2.start();
    assert_eq!((remaining(&node, "throttle", 1).await, remaining(&node, "throttle", 500).await), (298, 300));
}

#[tokio::test]
async fn no_request_of_a_list_overtakes_one_that_waits_for_a_commit() {
    let node = busy_node().await;
    let list = [request("e", 5, 200), request("e", 6, 1), request("e", 5, 1), request("e", 6, 200)];
    assert_eq!(decide(&node, list.into_iter()).await, [true, true, false, false]);
}

#[tokio::test]
async fn concurrent_lists_take_from_two_limits_or_from_none() {
    let node = busy_node().await;
    let client = async |_| {
        let mut admitted = 0;
        for _ in 0..10 {
            admitted += decide(&node, (0..8).map(|place| request("both", 7 + place % 2, 1)))
                .await
                .into_iter()
                .filter(|allowed| *allowed)
                .count();
        }
        admitted
    };
    assert_eq!(futures::future::join_all((0..8).map(client)).await.into_iter().sum::<usize>(), 2 * 150);
    assert_eq!((remaining(&node, "throttle", 7).await, remaining(&node, "throttle", 8).await), (50, 50));
}

#[tokio::test]
async fn a_max_loss_that_cannot_apply_is_rejected() {
    let node = Node::start();
    for limit in [
        json!({"rate": 100, "per": "1d", "burst_limit": 100, "max_loss": 11}),
        json!({"rate": 100, "per": "1d", "max_loss": -1}),
        json!({"algorithm": "concurrency", "burst_limit": 100, "max_loss": 1}),
    ] {
        let response = node.call(Method::PUT, "/v1/limits/l", limit).await;
        assert_eq!((response.status, &response.body["field"]), (400, &json!("max_loss")), "{}", response.body);
    }
    let response =
        node.post("/v1/acquire", json!({"endpoint": "e", "limit": {"rate": 100, "per": "1d", "max_loss": 11}})).await;
    assert_eq!((response.status, &response.body["field"]), (400, &json!("limit.max_loss")));
}
