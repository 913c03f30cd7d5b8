//! Tests limits, reservations and labels at their maximum sizes, and a node at its capacity.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

#[tokio::test]
async fn a_limit_has_bounded_wildcards_and_labels() {
    let node = Node::start();
    let texts = |count, suffix| (0..count).map(|number| format!("t{number}{suffix}")).collect::<Vec<_>>();
    for (field, value, refusal) in [
        ("match", json!({"user": texts(3_800, "")}), None),
        ("match", json!({"user": texts(256, "*")}), None),
        ("match", json!({"user": texts(128, "*a*"), "tier": "*"}), Some("has 257 wildcards")),
        ("by", json!(texts(17, "")), None),
        ("by", json!(texts(18, "")), Some("has 18 labels")),
        ("by", json!(["ip/129"]), Some("1 to 128 bits")),
    ] {
        let answer = node.call(Method::PUT, "/v1/limits/l", json!({field: value, "rate": 1, "per": "1s"})).await;
        match refusal {
            None => assert!(answer.status < 300, "{answer:?}"),
            Some(text) => assert!(answer.status == 400 && answer.body.to_string().contains(text), "{answer:?}"),
        }
    }
}

#[tokio::test]
async fn the_largest_reservation_can_be_settled_and_a_larger_one_is_refused() {
    let unit = "u".repeat(64);
    let limit = |number| json!({"name": format!("l{number}"), "unit": unit, "rate": 1_000, "per": "1s"});
    let node = Home::with_config(&json!({"limits": (0..1_000).map(limit).collect::<Vec<_>>()}).to_string()).start();
    let request = json!({"endpoint": "e", "costs": {&unit: 2}});

    // A debug build may shed so large a request.
    let mut reserved = Value::Null;
    let is_reserved = async || {
        reserved = node.post("/v1/reserve", request.clone()).await.body["reservation"].take();
        !reserved.is_null()
    };
    until("it is decided", std::time::Duration::from_secs(30), is_reserved).await;
    let settled = node.post("/v1/settle", json!({"reservation": reserved, "actuals": {&unit: 1}})).await;
    assert_eq!(settled.status, 200, "{:?}", settled.body);

    node.put_limit("l1000", limit(1_000)).await;
    assert_eq!(node.post("/v1/reserve", request).await.status, 422);
}

#[tokio::test]
async fn a_bucket_whose_label_holds_the_replacement_character_can_be_read_and_reset() {
    let node = Node::start();
    node.put_limit("l", json!({"by": ["user"], "rate": 2, "per": "1h"})).await;
    assert_eq!(node.admitted("\u{fffd}").await, 2);
    assert_eq!(node.get("/v1/buckets/l?user=%FF").await.status, 400);
    assert_eq!(node.get("/v1/buckets/l?user=%EF%BF%BD").await.body["remaining"], 0);
    assert_eq!(node.call(Method::DELETE, "/v1/buckets/l?user=%EF%BF%BD", Value::Null).await.status, 204);
    assert_eq!(node.admitted("\u{fffd}").await, 2);
}

#[tokio::test]
async fn at_max_memory_new_keys_are_answered_as_their_limit_says_and_the_operator_is_told() {
    let mut node = Home::with_config("max_memory: 64KiB\nrate_limits: {}\ncluster: {deadline: 4s}").start();
    let limit = |policy| json!({"by": ["user"], "algorithm": "fixed_window", "rate": 2, "per": "3650d", "on_unavailable": policy});
    node.put_limit("l", limit("local")).await;
    let mut users = 0;
    while node.acquire(&users.to_string()).await.status == 200 {
        users += 1;
        assert!(users < 1_000, "the node is never full");
    }
    assert!(users >= 512, "{users} windows of 128 bytes do not fill it");

    let refused = node.send(Method::POST, "/v1/acquire", r#"{"endpoint":"e","labels":{"user":"new"}}"#).await;
    assert_eq!((refused.status().as_u16(), refused.headers().contains_key("retry-after")), (503, true));
    for (policy, status, degraded) in
        [("local", 503, Value::Null), ("deny", 429, json!(true)), ("allow", 200, json!(true))]
    {
        node.put_limit("l", limit(policy)).await;
        let answer = node.acquire("new").await;
        assert_eq!((answer.status, &answer.body["degraded"]), (status, &degraded), "{policy}");
    }
    let requests = ["new", "1"].map(|user| json!({"endpoint": "e", "labels": {"user": user}}));
    let results = node.post("/v1/acquire_many", json!({"requests": requests})).await.body["results"].take();
    assert_eq!([&results[0]["degraded"], &results[1]["degraded"]], [true, false], "in one body as alone");
    assert_eq!(node.admitted("0").await, 1, "a known key is decided as before");

    let health = node.get("/health").await;
    assert_eq!((health.status, &health.body["components"]["memory"]["status"]), (200, &json!("degraded")));
    node.until_logged("max_buckets or max_memory is reached");
    let fires = async || node.get("/v1/alerts").await.body["firing"].to_string().contains("no_room");
    until("the alert fires", std::time::Duration::from_secs(30), fires).await;
    assert_eq!(node.call(Method::DELETE, "/v1/limits/l", Value::Null).await.status, 204);
    node.until_logged("capacity for new buckets is available again");
}

#[tokio::test]
async fn a_node_that_is_full_of_settlements_reserves_no_more_and_settles_what_it_has_issued() {
    let node = Home::with_config("max_memory: 64KiB\nrate_limits: {}\ncluster: {deadline: 4s}").start();
    node.put_limit("l", json!({"rate": 1, "per": "1h", "burst_limit": 100_000})).await;
    let reserve = async || node.post("/v1/reserve", json!({"endpoint": "e"})).await.body["reservation"].take();
    let settle = async |token| node.post("/v1/settle", json!({"reservation": token, "actual": 2})).await.status;
    let (early, mut settled) = (reserve().await, 0);
    while let token @ Value::String(_) = reserve().await {
        assert_eq!(settle(token).await, 200);
        settled += 1;
        assert!(settled < 5_000, "the node is never full");
    }
    assert!(settled > 250, "it is full after {settled}");
    assert_eq!((settle(early).await, node.acquire("a").await.status), (200, 200));
}
