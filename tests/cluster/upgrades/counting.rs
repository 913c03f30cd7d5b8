//! Operations on counters while the nodes run two releases.

use serde_json::{Value, json};
use tollgate_test_support::cluster::Cluster;

/// Enough counters to be in the shards of every leader.
const COUNTERS: usize = 24;

/// Applies an operation to each counter, and returns the results.
async fn apply(cluster: &Cluster, node: usize, operation: &Value) -> Vec<Value> {
    let on_counter = |counter: usize| {
        let mut operation = operation.clone();
        operation["endpoint"] = json!(format!("counter-{counter}"));
        operation
    };
    let operations: Vec<_> = (0..COUNTERS).map(on_counter).collect();
    let answer = cluster.post(node, "/v1/counters", json!({"operations": operations})).await;
    answer.body["results"].as_array().unwrap_or_else(|| panic!("{answer:?}")).clone()
}

/// Expects that all nodes share the counters, and that node 1, which is upgraded, rejects what only it could run.
pub(super) async fn assert_shared(cluster: &Cluster) {
    apply(cluster, 1, &json!({"action": "set", "amount": 10})).await;
    let hit = json!({"action": "add", "amount": 1, "limit": 5, "ttl_ms": 3_600_000, "extend": true});
    for node in cluster.numbers() {
        let expected = json!({"count": 10 + node, "ttl_ms": 3_600_000});
        assert_eq!(apply(cluster, node, &hit).await, vec![expected; COUNTERS], "at node {node}");
    }

    let backoff = json!({"action": "add", "amount": 1, "limit": 5, "ttl_ms": 1_000, "backoff": true});
    for newer in [json!({"action": "add", "amount": -1}), backoff] {
        for result in apply(cluster, 1, &newer).await {
            assert!(result["error"]["detail"].to_string().contains("finish the upgrade"), "{result}");
        }
    }
}
