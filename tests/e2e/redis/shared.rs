//! Tests shared limits, which are decided in Redis.

use std::io::Write;

use rustix::process::Signal;
use serde_json::json;
use tollgate_test_support::binary::tell;
use tollgate_test_support::wait::until;

use super::server::{Redis, SOON, acquire, redis_health};

#[tokio::test]
async fn a_shared_limit_is_decided_in_redis() {
    let redis = Redis::start().await;
    let node = redis.home("").start();
    let shared = |on_unavailable: &str| {
        json!({"match": {"endpoint": "both"}, "algorithm": "sliding_window", "requests_per_minute": 10, "shared_strict": true,
               "on_unavailable": on_unavailable})
    };
    node.put_limit("both", shared("deny")).await;
    (0..4).for_each(|_| redis.admit("both"));
    until("Redis is reached", SOON, async || redis_health(&node).await == json!(["ok", "ok"])).await;
    assert_eq!(acquire(&node, "both", 20).await, 6, "the next request knows of all that older limiters have admitted");
    assert_eq!(redis.requests("both"), 10);
    until("the counts are there", SOON, async || redis.cli("HGET app:both:metrics total_requests") == "20").await;
    assert_eq!(redis.requests("both"), 10, "what was decided there is not mirrored again");

    let cost = node.post("/v1/acquire", json!({"endpoint": "both", "cost": 1_001})).await;
    assert_eq!(cost.status, 422, "{cost:?}");

    // A request that another limit denies takes nothing.
    assert_eq!(redis.cli("DEL app:both:requests"), "1");
    node.put_limit("ban", json!({"match": {"user": "x"}, "rate": 0})).await;
    let banned = node.post("/v1/acquire", json!({"endpoint": "both", "labels": {"user": "x"}})).await;
    assert_eq!(banned.status, 429);
    until("it is given back", SOON, async || redis.requests("both") == 0).await;
    let batch = node.post("/v1/acquire_batch", json!({"endpoint": "both", "items": ["a"]})).await;
    assert_eq!((batch.status, &batch.body["field"]), (400, &json!("endpoint")), "{batch:?}");

    // Without Redis, the limit says whether the cluster decides.
    tell(&redis.child, Signal::STOP);
    assert_eq!(acquire(&node, "both", 2).await, 0);
    node.put_limit("both", shared("local")).await;
    let alone = node.post("/v1/acquire", json!({"endpoint": "both"})).await;
    assert_eq!(alone.body["degraded"], json!(true), "{alone:?}");
    tell(&redis.child, Signal::CONT);
}

#[tokio::test]
async fn nothing_stays_taken_in_redis_that_was_not_admitted() {
    let redis = Redis::start().await;
    let node = redis.home("").start();
    let limit = json!({"match": {"endpoint": "both"}, "algorithm": "sliding_window", "requests_per_minute": 1_000,
        "shared_strict": true, "on_unavailable": "deny"});
    node.put_limit("both", limit).await;
    until("Redis is reached", SOON, async || acquire(&node, "both", 1).await == 1).await;
    let taken = async || 1_000 - node.get("/v1/buckets/both").await.body["remaining"].as_u64().expect("a number");

    // Clients that hang up at once, and a Redis that takes requests and answers late.
    let address = node.url.strip_prefix("http://").expect("it has a scheme").to_owned();
    let body = r#"{"endpoint":"both"}"#;
    let request =
        format!("POST /v1/acquire HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    for _ in 0..50 {
        let mut stream = std::net::TcpStream::connect(&address).expect("the node listens");
        stream.write_all(request.as_bytes()).expect("it reads");
    }
    tell(&redis.child, Signal::STOP);
    assert_eq!(acquire(&node, "both", 5).await, 0);
    tell(&redis.child, Signal::CONT);
    until("the rest is given back", SOON, async || redis.requests("both") <= taken().await).await;
    assert!(acquire(&node, "both", 3).await > 0);
    until("no more is there", SOON, async || redis.requests("both") <= taken().await).await;
}
