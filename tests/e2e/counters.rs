//! Tests `POST /v1/counters`.

use serde_json::{Value, json};
use tollgate_test_support::node::Node;

/// Adds the counter's name to the fields of an operation.
fn of(user: &str, mut operation: Value) -> Value {
    (operation["endpoint"], operation["labels"]) = (json!("login"), json!({"user": user}));
    operation
}

async fn results(node: &Node, prefix: &str, operations: &[Value]) -> Value {
    let answer = node.post("/v1/counters", json!({"prefix": prefix, "operations": operations})).await;
    assert_eq!((answer.status, &answer.body["degraded"]), (200, &json!(false)), "{answer:?}");
    answer.body["results"].clone()
}

#[tokio::test]
async fn operations_on_a_counter_apply_in_order_and_survive_a_crash() {
    let node = Node::start();
    let day = 86_400_000;
    let (operations, expected): (Vec<_>, Vec<_>) = [
        (of("ann", json!({"action": "add", "amount": 3, "ttl_ms": day})), json!({"count": 3, "ttl_ms": day})),
        (of("bob", json!({"action": "refund", "amount": 1})), json!({})),
        (of("ann", json!({"action": "refund", "amount": 5})), json!({"count": 0, "ttl_ms": day})),
        (of("bob", json!({"action": "add", "amount": 2})), json!({"count": 2})),
        (of("ann", json!({"action": "set", "amount": 7})), json!({"count": 7})),
        (of("bob", json!({"action": "delete"})), json!({"count": 2})),
        (of("eve", json!({"action": "add", "amount": -2.0})), json!({"count": -2})),
        (
            of("eve", json!({"action": "add", "amount": 6, "limit": 1, "ttl_ms": day, "backoff": true})),
            json!({"count": 4, "ttl_ms": 4 * day}),
        ),
        (of("eve", json!({"action": "set", "amount": -9})), json!({"count": -9})),
    ]
    .into_iter()
    .unzip();
    assert_eq!(results(&node, "app", &operations).await, json!(expected));

    let node = node.kill_and_restart();
    let reads = ["ann", "bob", "eve"].map(|user| of(user, json!({"action": "get"})));
    assert_eq!(results(&node, "app", &reads).await, json!([{"count": 7}, {}, {"count": -9}]));
    assert_eq!(results(&node, "other", &reads).await, json!([{}, {}, {}]));
}

#[tokio::test]
async fn an_invalid_operation_is_named_and_none_is_applied() {
    let node = Node::start();
    let valid = of("ann", json!({"action": "add", "amount": 1}));
    for (invalid, field) in [
        (json!({"action": "add"}), "amount"),
        (json!({"action": "refund", "amount": -1}), "amount"),
        (json!({"action": "add", "amount": -(1_i64 << 53)}), "amount"),
        (json!({"action": "add", "amount": "1"}), "amount"),
        (json!({"action": "set", "amount": 1_u64 << 53}), "amount"),
        (json!({"action": "get", "amount": 1}), "amount"),
        (json!({"action": "add", "amount": 1, "ttl_ms": 0}), "ttl_ms"),
        (json!({"action": "add", "amount": 1, "ttl_ms": u64::MAX}), "ttl_ms"),
        (json!({"action": "refund", "amount": 1, "ttl_ms": 5}), "ttl_ms"),
        (json!({"action": "set", "amount": 1, "limit": 5}), "limit"),
        (json!({"action": "add", "amount": 1, "limit": 5, "extend": true}), "extend"),
        (json!({"action": "add", "amount": 1, "ttl_ms": 5, "backoff": true}), "backoff"),
        (json!({"action": "add", "amount": 1, "limit": 5, "ttl_ms": 5, "extend": true, "backoff": true}), "backoff"),
        (json!({"action": "add", "amount": 1, "ttl": 5}), "ttl"),
        (json!({"action": "incr"}), "action"),
    ] {
        let answer = node.post("/v1/counters", json!({"operations": [valid, of("ann", invalid)]})).await;
        assert_eq!((answer.status, &answer.body["field"]), (400, &json!(format!("operations[1].{field}"))));
    }
    for (field, range) in [("amount", "-9007199254740991 to 9007199254740991"), ("ttl_ms", "1 to 1576800000000")] {
        let mut fraction = valid.clone();
        fraction[field] = json!(-0.5);
        let answer = node.post("/v1/counters", json!({"operations": [fraction]})).await;
        assert!(answer.body["detail"].as_str().is_some_and(|detail| detail.contains(range)), "{answer:?}");
    }
    for length in [0, 501] {
        let answer = node.post("/v1/counters", json!({"operations": vec![&valid; length]})).await;
        assert_eq!((answer.status, &answer.body["field"]), (400, &json!("operations")));
    }
    assert_eq!(results(&node, "app", &[valid]).await, json!([{"count": 1}]));
}
