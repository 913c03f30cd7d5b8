//! Tests that batch statistics follow the reported item outcomes.

use serde_json::json;
use tollgate_test_support::node::Node;
use tollgate_test_support::wait::until;

use crate::scene::SOON;

#[tokio::test]
async fn reported_failures_and_unreported_batches_are_counted() {
    let node = Node::start();
    node.post("/v1/acquire_batch", json!({"endpoint": "silent", "count": 3})).await;
    for succeeded in [1, 1, 0] {
        let batch = node.post("/v1/acquire_batch", json!({"endpoint": "bulk", "count": 10})).await.body;
        let report =
            json!({"batch_id": batch["batch_id"], "succeeded": succeeded, "failed": 10 - succeeded, "latency_ms": 5});
        assert_eq!(node.post("/v1/report", report).await.status, 200);
    }

    for (path, pointer, expected) in [
        ("/v1/stats?endpoint=bulk", "/lane/batches/partial", 2),
        ("/v1/stats?endpoint=bulk", "/lane/batches/failed", 1),
        ("/v1/stats?endpoint=silent", "/lane/batches/successful", 1),
        ("/v1/stats", "/windows/15m/batches/partial", 2),
        ("/v1/stats", "/windows/15m/batches/failed", 1),
    ] {
        let is_counted = async || node.get(path).await.body.pointer(pointer) == Some(&json!(expected));
        until(&format!("{pointer} of {path} is {expected}"), SOON, is_counted).await;
    }
}
