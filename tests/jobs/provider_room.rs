//! Tests that a batch leaves room in its provider's limits for live calls.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::llm::set;
use tollgate_test_support::wait::until;

use crate::scripted::{Scripted, completion};
use crate::service::PATIENCE;

/// Submits twenty messages of 100 tokens, and returns the batch's path.
async fn submit(node: &Scripted, id: &str, limits: Value) -> String {
    node.provider(id, json!({"limits": limits})).await;
    run(&node.url, &format!("queues create {id} --model {id}/m --max-tokens 90"), 0);
    let messages = json!({"messages": vec!["Hello"; 20]});
    let batch = node.cluster.post(1, &format!("/v1/queues/{id}/batches"), messages).await.body;
    format!("/v1/batches/{}", batch["id"].as_str().unwrap())
}

async fn until_waiting(node: &Scripted, batch: &str) {
    let reason = async || node.cluster.get(1, batch).await.body["waiting_reason"].to_string();
    until("a message waits", PATIENCE, async || reason().await.contains("kept for live calls")).await;
}

#[tokio::test]
async fn live_calls_pass_while_a_batch_waits_for_its_provider() {
    let node = Scripted::start(|_, _| completion(90)).await;
    for (id, limits) in [("tokens", json!({"tpm": 1_200})), ("requests", json!({"rpm": 12}))] {
        let batch = submit(&node, id, limits).await;
        let route = json!({"providers": [{"id": id}], "on_limit": "fail"});
        set(&node.url, Method::PUT, &format!("/v1/routes/live-{id}"), &route).await;
        until_waiting(&node, &batch).await;
        let sent = || node.requests.lock().iter().filter(|(provider, _)| provider == id).count();
        until("the batch has used its share", PATIENCE, async || sent() >= 8).await;
        for _call in 0..2 {
            node.chat(&format!("live-{id}/m"), json!({"max_tokens": 90})).await.assert(200, "");
        }
        assert!(sent() <= 11, "{id}: {}", sent());
    }
}

#[tokio::test]
async fn a_batch_leaves_a_permit_free_and_completes() {
    let node = Scripted::start(|_, _| completion(90)).await;
    node.responds.send_replace(false);
    let batch = submit(&node, "p", json!({"concurrency": 4, "limit": 16, "time_window": 1})).await;
    until_waiting(&node, &batch).await;
    node.await_requests(3).await;
    assert_eq!(node.remaining("provider%2Fp%2Fconcurrency").await, 1);

    node.responds.send_replace(true);
    until("the batch completes", PATIENCE, async || node.cluster.get(1, &batch).await.body["succeeded"] == 20).await;
}
