//! Tests that a healthy batch job does not look like an incident.

use std::sync::atomic::{AtomicU64, Ordering};

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::llm::set;
use tollgate_test_support::wait::until;

use crate::scene::SOON;
use crate::scripted::{Scripted, completion, status};

/// Submits a batch of the lowest priority to the provider `p`, and waits until a `field` of it contains `text`.
async fn run_batch(node: &Scripted, messages: usize, field: &str, text: &str) -> Value {
    set(&node.url, Method::POST, "/v1/queues", &json!({"name": "q", "providers": ["p"], "model": "m"})).await;
    let messages: Vec<_> = (0..messages).map(|number| format!("Question {number}")).collect();
    let batch = node.cluster.post(1, "/v1/queues/q/batches", json!({"messages": messages, "priority": 5})).await;
    let path = format!("/v1/batches/{}", batch.body["id"].as_str().expect("an ID"));
    let get = async || node.cluster.get(1, &path).await.body;
    until(text, SOON, async || get().await[field].to_string().contains(text)).await;
    get().await
}

#[tokio::test]
async fn sporadic_failures_of_a_batch_do_not_change_the_mode_but_an_outage_does() {
    static CALLS: AtomicU64 = AtomicU64::new(1);
    let node = Scripted::start(|provider, _| match provider {
        "p" if !CALLS.fetch_add(1, Ordering::Relaxed).is_multiple_of(33) => completion(1),
        _ => status(503, json!({"error": {"message": "Overloaded"}})),
    })
    .await;
    node.provider("p", json!({})).await;
    assert_eq!(run_batch(&node, 400, "status", "completed").await["succeeded"], 400);
    let mode = async || node.cluster.get(1, "/v1/mode").await.body["mode"].clone();
    assert_eq!(mode().await, "normal");

    node.provider("down", json!({})).await;
    futures::future::join_all((0..5).map(|seed| node.chat("down/m", json!({"seed": seed})))).await;
    until("five failures reduce the mode", SOON, async || mode().await == "reduced").await;
}

#[tokio::test]
async fn a_batch_that_waits_for_its_rpm_has_neither_denials_nor_failed_calls() {
    let node = Scripted::start(|_, _| completion(1)).await;
    node.provider("p", json!({"limits": {"rpm": 1}})).await;
    run_batch(&node, 20, "waiting_reason", "rpm").await;
    assert_eq!(node.cluster.metric(1, r#"tollgate_requests_total{outcome="denied"}"#).await, 0.0);
    let stats = node.cluster.get(1, "/v1/llm/stats").await.body;
    assert!(stats["models"].as_array().expect("a list").iter().all(|model| model["errors"] == json!({})), "{stats}");
}
