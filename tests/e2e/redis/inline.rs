//! Tests that inline limits count the requests of legacy limiters.

use serde_json::{Value, json};
use tollgate_test_support::node::Node;
use tollgate_test_support::wait::until;

use super::server::{Redis, SOON};

fn request(endpoint: &str, more: &Value) -> Value {
    let mut request =
        json!({"endpoint": endpoint, "limits": [{"algorithm": "sliding_window", "rate": 10, "per": "1h"}]});
    for (field, value) in more.as_object().expect("an object") {
        request[field] = value.clone();
    }
    request
}

/// Records legacy requests that are five seconds old.
fn fill(redis: &Redis, subject: &str, count: usize) {
    let at = redis.now() - 5.0;
    let members: Vec<String> = (0..count).map(|index| format!("{at:.6} {at:.6}{index}")).collect();
    redis.cli(&format!("ZADD {subject}:requests {}", members.join(" ")));
}

async fn remaining(node: &Node) -> Value {
    node.post("/v1/acquire", request("users", &json!({"cost": 0}))).await.body["remaining"].clone()
}

#[tokio::test]
async fn the_first_request_of_any_route_counts_legacy_usage() {
    let redis = Redis::start().await;
    let node = redis.home("").start();
    for (route, prefix) in [("/v1/acquire", "app"), ("/v1/acquire", "api"), ("/v1/reserve", "third")] {
        fill(&redis, &format!("{prefix}:users"), 10);
        assert_eq!(node.post(route, request("users", &json!({"prefix": prefix}))).await.status, 429, "{prefix}");
    }

    fill(&redis, "app:list", 10);
    let list = node.post("/v1/acquire_many", json!({"requests": [request("list", &json!({}))]})).await;
    assert_eq!(list.body["results"][0]["allowed"], false, "{list:?}");

    fill(&redis, "app:batch", 8);
    let batch = node.post("/v1/acquire_batch", request("batch", &json!({"items": [0, 1, 2, 3]}))).await;
    assert_eq!(batch.body["granted"], 2, "{batch:?}");
}

#[tokio::test]
async fn only_buckets_of_one_whole_endpoint_are_shared() {
    let redis = Redis::start().await;
    let node = redis.home("").start();
    fill(&redis, "app:users", 10);
    for (more, status) in [
        (json!({"labels": {"user": "a"}}), 200),
        (json!({"limits": [{"rate": 10, "per": "1h", "match": {"endpoint": "*"}}]}), 200),
        (json!({"labels": {"user": "a"}, "limits": [{"rate": 10, "per": "1h", "by": ["endpoint"]}]}), 429),
        (json!({"limits": [{"rate": 99, "per": "1h"}, {"rate": 10, "per": "1d"}]}), 429),
    ] {
        assert_eq!(node.post("/v1/acquire", request("users", &more)).await.status, status, "{more}");
    }
}

#[tokio::test]
async fn legacy_usage_is_charged_once_across_restarts_and_outages() {
    let mut redis = Redis::start().await;
    let node = redis.home("").start();
    fill(&redis, "app:users", 2);
    assert_eq!(node.post("/v1/acquire", request("users", &json!({"cost": 3}))).await.body["remaining"], 5);
    until("the full cost is mirrored", SOON, async || redis.requests("users") == 5).await;
    redis.admit("users");
    until("a later request is charged", SOON, async || remaining(&node).await == 4).await;

    let (_, _, home) = node.stop();
    redis.admit("users");
    let node = home.start();
    assert_eq!(remaining(&node).await, 3);

    drop(node);
    let node = redis.home("").start();
    assert_eq!(remaining(&node).await, 3, "a node without data restores the window");

    redis.kill();
    assert_eq!(node.post("/v1/acquire", request("other", &json!({}))).await.status, 200);
    redis.kill_and_restart().await;
    redis.admit("users");
    until("reading resumes", SOON, async || remaining(&node).await == 2).await;
}
