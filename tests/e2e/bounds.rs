//! Limits, reservations and labels at the edge of what is allowed.

use reqwest::Method;
use serde_json::{Value, json};

use crate::node::{Home, Node};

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
    crate::wait::until("it is decided", std::time::Duration::from_secs(30), is_reserved).await;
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
