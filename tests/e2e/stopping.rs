//! Tests graceful shutdown while requests are queued.

use std::sync::Arc;
use std::time::Duration;

use reqwest::header::RETRY_AFTER;
use reqwest::{Method, Response};
use rustix::process::Signal;
use serde_json::json;
use tokio::task::JoinHandle;
use tollgate_test_support::node::Node;

/// A client that waits up to a minute.
fn waits(node: &Arc<Node>, user: &'static str) -> JoinHandle<Response> {
    let node = Arc::clone(node);
    tokio::spawn(async move {
        let body = json!({"endpoint": "e", "labels": {"user": user}, "wait_ms": 60_000}).to_string();
        node.send(Method::POST, "/v1/acquire", body).await
    })
}

#[tokio::test]
async fn clients_that_wait_get_their_turn_or_are_told_to_ask_again_before_the_node_exits() {
    let node = Arc::new(Node::start());
    node.put_limit("soon", json!({"match": {"user": "soon"}, "rate": 1, "per": "1s", "burst_limit": 1})).await;
    node.put_limit("late", json!({"match": {"user": "late"}, "rate": 1, "per": "30s", "burst_limit": 1})).await;
    let mut waiting = Vec::new();
    for user in ["soon", "late"] {
        assert_eq!(node.acquire(user).await.status, 200);
        waiting.push(waits(&node, user));
    }
    // In their queues: a request is there in a millisecond.
    tokio::time::sleep(Duration::from_millis(300)).await;
    node.signal(Signal::TERM);
    let mut answers = Vec::new();
    for request in waiting {
        answers.push(request.await.expect("no panic"));
    }
    assert_eq!(answers[0].status(), 200, "its turn came in time");
    assert_eq!(answers[1].status(), 503, "its turn would come too late");
    assert_eq!(answers[1].headers().get(RETRY_AFTER).expect("it is told when to ask again"), "1");
    let node = Arc::into_inner(node).expect("nobody asks any more");
    let (code, log, _) = node.stop();
    assert_eq!(code, Some(0), "{log}");
    assert!(!log.contains("aborting requests in flight"), "{log}");
}
