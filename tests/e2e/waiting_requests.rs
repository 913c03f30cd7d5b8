//! Tests that a request is judged by the limits in force when it is admitted.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;
use tollgate_test_support::node::Node;

/// Time for a request to reach its queue. One that arrives later is judged by the new limits anyway.
const QUEUED: Duration = Duration::from_millis(300);

fn waiting(endpoint: &str) -> Value {
    json!({"endpoint": endpoint, "wait_ms": 20_000})
}

#[tokio::test]
async fn a_ban_or_a_further_limit_stops_the_requests_that_wait() {
    let node = Node::start();
    for (endpoint, name, change, expected) in [
        ("a", "a", json!({"rate": 0}), 0),
        ("b", "daily", json!({"match": {"endpoint": "b"}, "rate": 1, "per": "1d"}), 1),
    ] {
        node.put_limit(endpoint, json!({"match": {"endpoint": endpoint}, "rate": 1, "per": "4s"})).await;
        assert_eq!(node.post("/v1/acquire", waiting(endpoint)).await.status, 200);
        let change = async {
            sleep(QUEUED).await;
            node.put_limit(name, change).await;
        };
        let (answers, ()) =
            tokio::join!(join_all([(); 2].map(|()| node.post("/v1/acquire", waiting(endpoint)))), change);
        let count = |status| answers.iter().filter(|answer| answer.status == status).count();
        assert_eq!((count(200), count(429)), (expected, 2 - expected), "{answers:?}");
    }
}

#[tokio::test]
async fn a_permit_in_a_list_has_one_holder_although_another_item_outwaits_it() {
    let node = Node::start();
    node.put_limit("p", json!({"match": {"endpoint": "p"}, "algorithm": "concurrency", "burst_limit": 1, "ttl": "2s"}))
        .await;
    node.put_limit("w", json!({"match": {"endpoint": "w"}, "rate": 1, "per": "3s"})).await;
    node.post("/v1/acquire", waiting("w")).await;
    let list = node.post("/v1/acquire_many", json!({"requests": [{"endpoint": "p"}, waiting("w")]})).await.body;
    assert_eq!(
        (&list["results"][0]["allowed"], &list["results"][1]["allowed"]),
        (&json!(true), &json!(true)),
        "{list}"
    );
    assert_eq!(node.post("/v1/acquire", json!({"endpoint": "p"})).await.status, 429);
}

#[tokio::test]
async fn a_lifted_ban_leaves_the_usage_of_a_window() {
    let node = Node::start();
    let window = json!({"by": ["user"], "algorithm": "sliding_window", "rate": 3, "per": "1d"});
    node.put_limit("window", window.clone()).await;
    assert_eq!(node.admitted("a").await, 3);
    node.put_limit("window", json!({"rate": 0})).await;
    assert_eq!(node.admitted("b").await, 0);
    node.put_limit("window", window).await;
    assert_eq!((node.admitted("a").await, node.admitted("b").await), (0, 3));
}
