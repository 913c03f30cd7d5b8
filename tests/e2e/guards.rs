//! Circuit breakers and penalties as they apply to single requests.

use std::time::Duration;

use serde_json::{Value, json};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

async fn report(node: &Node, failed: &[bool]) {
    let answer = node.post("/v1/outcomes", json!({"endpoint": "pay", "failed": failed})).await;
    assert_eq!(answer.body, json!({"recorded": failed.len()}));
}

async fn breaker(node: &Node) -> Value {
    node.get("/v1/stats?endpoint=pay").await.body["breaker"].clone()
}

#[tokio::test]
async fn an_open_breaker_denies_every_kind_of_request_without_charging() {
    let node = Home::with_config("circuit_breaker: {timeout: 10m}").start();
    node.put_limit("all", json!({"match": {"endpoint": "pay"}, "rate": 9, "per": "24h"})).await;
    report(&node, &[true, true, true, true, false, true]).await;
    assert_eq!(breaker(&node).await["state"], "closed");
    report(&node, &[true; 4]).await;

    let (pay, other) = (json!({"endpoint": "pay"}), json!({"endpoint": "other"}));
    let many = node.post("/v1/acquire_many", json!({"requests": [pay, other, pay, pay, other, pay]})).await;
    let statuses: Vec<_> = many.body["results"].as_array().into_iter().flatten().map(|each| &each["status"]).collect();
    assert_eq!(json!(statuses), json!([429, 200, 429, 429, 200, 429]));

    let node = node.stop().2.start();
    let patient = json!({"endpoint": "pay", "wait_ms": 10, "slice": 5});
    for (path, request) in [("/v1/acquire", &pay), ("/v1/acquire", &patient), ("/v1/reserve", &pay)] {
        let answer = node.post(path, request.clone()).await;
        assert_eq!((answer.status, &answer.body["violated-policies"]), (429, &json!(["guard/breaker_open"])));
        assert!(answer.body["retry_after_ms"].as_u64() > Some(60_000), "{answer:?}");
    }
    assert_eq!(node.post("/v1/acquire", json!({"endpoint": "pay", "cost": 0})).await.body["remaining"], 9);
    assert_eq!(node.post("/v1/acquire", json!({"prefix": "web", "endpoint": "pay"})).await.status, 200);
    assert_eq!(node.get("/v1/mode").await.body["mode"], "normal");
}

#[tokio::test]
async fn the_first_outcome_after_the_timeout_reopens_or_closes_the_breaker() {
    let node = Home::with_config("circuit_breaker: {threshold: 1, timeout: 1s}").start();
    let deadline = Duration::from_secs(30);
    report(&node, &[true]).await;
    for (has_failed, field, expected) in [(true, "trips", json!(2)), (false, "state", json!("closed"))] {
        let is_admitted = async || node.post("/v1/acquire", json!({"endpoint": "pay"})).await.status == 200;
        until("the breaker times out", deadline, is_admitted).await;
        let has_changed = async || {
            report(&node, &[has_failed]).await;
            breaker(&node).await[field] == expected
        };
        until("the outcome changes the breaker", deadline, has_changed).await;
    }
}

#[tokio::test]
async fn requests_and_batches_share_a_penalty() {
    let node = Home::with_config("penalty: {after: 3, for: 10m}").start();
    node.put_limit("few", json!({"by": ["user"], "rate": 1, "per": "1h"})).await;
    let request = |user: &str| json!({"endpoint": "e", "labels": {"user": user}});
    let batch = json!({"endpoint": "e", "labels": {"user": "a"}, "count": 1});

    assert_eq!(node.post("/v1/acquire", request("a")).await.status, 200);
    for _ in 0..3 {
        node.post("/v1/acquire", json!({"endpoint": "e", "labels": {"user": "a"}, "cost": 0})).await;
    }
    assert_eq!(node.post("/v1/acquire_batch", batch.clone()).await.body["reason"], "rate_limited");
    for (path, cause) in [("/v1/acquire", "few"), ("/v1/reserve", "few"), ("/v1/acquire", "guard/penalty")] {
        assert_eq!(node.post(path, request("a")).await.body["violated-policies"], json!([cause]), "{path}");
    }
    assert_eq!(node.post("/v1/acquire_batch", batch).await.body["reason"], "penalty");
    assert_eq!(node.post("/v1/acquire", request("b")).await.status, 200);
}
