//! Tests the bounds of adaptive batch sizes.

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::node::Node;

const PATH: &str = "/v1/sizing/bounds/app:embed";

/// Returns the sizes that a lane recommends for 30 calls to an upstream with constant latency.
async fn sizes(node: &Node, endpoint: &str) -> BTreeSet<u64> {
    let (mut sizes, mut size) = (BTreeSet::new(), json!(10));
    for _call in 0..30 {
        let batch = node.post("/v1/acquire_batch", json!({"endpoint": endpoint, "count": size})).await.body;
        let report = json!({"batch_id": batch["batch_id"], "succeeded": size, "latency_ms": 50.0});
        size = node.post("/v1/report", report).await.body["batch_size"].clone();
        sizes.extend([&batch["batch_size"], &size].map(|size| size.as_u64().expect("a size")));
    }
    sizes
}

#[tokio::test]
async fn bounds_confine_one_lane_until_they_are_removed() {
    let node = Node::start();
    let set = async |min: u64, max: u64| node.call(Method::PUT, PATH, json!({"min_size": min, "max_size": max})).await;
    let freeze = async |frozen: bool| node.call(Method::PUT, "/v1/sizing", json!({"frozen": frozen})).await;

    let bounds = set(20, 40).await.body;
    assert_eq!(node.get("/v1/sizing/bounds").await.body, json!({"bounds": [bounds]}));
    let bounded = sizes(&node, "embed").await;
    assert_eq!((bounded.first(), bounded.last()), (Some(&20), Some(&40)));
    assert!(sizes(&node, "other").await.last() > Some(&40));
    let tiled = node.post("/v1/acquire_batch", json!({"endpoint": "embed", "count": 1, "tile": 64})).await;
    assert_eq!(tiled.body["batch_size"], 40);

    freeze(true).await;
    set(2, 5).await;
    assert_eq!(sizes(&node, "embed").await, BTreeSet::from([5]));

    freeze(false).await;
    assert_eq!(node.call(Method::DELETE, PATH, Value::Null).await.status, 204);
    assert!(sizes(&node, "embed").await.last() > Some(&40));
    let audit = node.get("/v1/audit").await.body.to_string();
    assert!(audit.contains("size_bounds_set") && audit.contains("size_bounds_removed"), "{audit}");
}

#[tokio::test]
async fn invalid_bounds_name_their_field() {
    let node = Node::start();
    for (lane, min, max, field) in [
        ("app:embed", 0, 5, "min_size"),
        ("app:embed", 6, 5, "max_size"),
        ("app:embed", 1, 10_001, "max_size"),
        ("embed", 1, 5, "lane"),
        ("app:embed@nobody", 1, 5, "lane"),
    ] {
        let path = format!("/v1/sizing/bounds/{lane}");
        let response = node.call(Method::PUT, &path, json!({"min_size": min, "max_size": max})).await;
        assert_eq!((response.status, &response.body["field"]), (400, &json!(field)), "{lane} {min} {max}");
    }
}
