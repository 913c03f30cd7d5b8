//! Sends requests to a node that uses Redis, and reads the health of its Redis connection.

use serde_json::{Value, json};
use tollgate_test_support::node::Node;

pub(super) use tollgate_test_support::redis_server::{Redis, SOON};

/// Asks for a unit so often, and returns how many were admitted.
pub(super) async fn acquire(node: &Node, endpoint: &str, times: usize) -> u64 {
    let mut admitted = 0;
    for _ in 0..times {
        let answer = node.post("/v1/acquire", json!({"endpoint": endpoint})).await;
        assert!(matches!(answer.status, 200 | 429), "{answer:?}");
        admitted += u64::from(answer.status == 200);
    }
    admitted
}

pub(super) async fn redis_health(node: &Node) -> Value {
    let health = node.get("/health").await;
    assert_eq!(health.status, 200, "the node serves without Redis: {health:?}");
    json!([health.body["status"], health.body["components"]["redis"]["status"]])
}
