//! Tests the provider calls of batches: account trouble, waiting reasons, the maximum cost and metrics.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::{IntoResponse, Response};
use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::llm::set;
use tollgate_test_support::wait::until;

use crate::scripted::{Scripted, completion, status};
use crate::service::PATIENCE;

fn error(code: u16, kind: &str, message: &str) -> Response {
    status(code, json!({"error": {"type": kind, "message": message}}))
}

fn script(provider: &str, _: &Value) -> Response {
    match provider {
        "quota" => error(429, "insufficient_quota", "You exceeded your current quota"),
        "credit" => error(400, "invalid_request_error", "Your credit balance is too low"),
        "balance" => error(402, "unknown_error", "Insufficient Balance"),
        "key" => error(401, "authentication_error", "invalid x-api-key"),
        "busy" => ([("retry-after", "7200")], error(429, "tokens", "Rate limit reached for m")).into_response(),
        "silent" => status(200, json!({"choices": [{"finish_reason": "stop"}]})),
        _ => completion(50),
    }
}

/// Creates a queue and submits a batch to it. Returns the batch's path.
async fn submit(node: &Scripted, queue: Value, batch: Value) -> String {
    set(&node.url, Method::POST, "/v1/queues", &queue).await;
    let path = format!("/v1/queues/{}/batches", queue["name"].as_str().expect("a name"));
    let answer = node.cluster.post(1, &path, batch).await;
    assert_eq!(answer.status, 201, "{answer:?}");
    format!("/v1/batches/{}", answer.body["id"].as_str().expect("an ID"))
}

fn queue(provider: &str) -> Value {
    json!({"name": provider, "providers": [provider], "model": "m", "attempts": 1})
}

fn prompts(count: usize) -> Value {
    json!({"messages": vec!["Hello"; count]})
}

/// Waits until a field contains `text`, and returns the document.
async fn shown(node: &Scripted, path: &str, field: &str, text: &str) -> Value {
    let get = async || node.cluster.get(1, path).await.body;
    until(&format!("{field} of {path} has {text}"), PATIENCE, async || get().await[field].to_string().contains(text))
        .await;
    get().await
}

async fn measured(node: &Scripted, series: &str, expected: f64) {
    until(series, PATIENCE, async || node.cluster.metric(1, series).await == expected).await;
}

#[tokio::test]
async fn account_trouble_pauses_alerts_and_loses_nothing() {
    static IS_FIXED: AtomicBool = AtomicBool::new(false);
    let node = Scripted::start(|id, body| script(if IS_FIXED.load(Ordering::Relaxed) { "" } else { id }, body)).await;
    let cases = [
        ("quota", "your current quota"),
        ("credit", "balance is too low"),
        ("balance", "Insufficient"),
        ("key", "invalid x-api-key"),
    ];
    for (provider, _) in cases {
        node.provider(provider, json!({})).await;
    }
    let mut batches = Vec::new();
    for (provider, _) in cases {
        batches.push(submit(&node, queue(provider), prompts(40)).await);
    }
    for ((provider, words), batch) in cases.iter().zip(&batches) {
        shown(&node, &format!("/v1/queues/{provider}"), "pause_reason", words).await;
        assert_eq!(shown(&node, batch, "waiting_reason", words).await["failed"], 0);
        shown(&node, "/v1/alerts", "firing", &format!("\"queue\":\"{provider}\"")).await;
    }
    shown(&node, "/v1/alerts", "firing", "queue_paused").await;
    measured(&node, r#"tollgate_jobs_paused{queue="quota"}"#, 1.0).await;
    assert!(node.cluster.log(1).contains("your current quota"));

    // The other queues recover through their probes.
    IS_FIXED.store(true, Ordering::Relaxed);
    set(&node.url, Method::POST, "/v1/queues/quota/resume", &json!({})).await;
    for batch in &batches {
        assert_eq!(shown(&node, batch, "status", "completed").await["succeeded"], 40);
    }
    measured(&node, r#"tollgate_jobs_paused{queue="key"}"#, 0.0).await;
    measured(&node, r#"tollgate_jobs_batches_total{queue="key",status="completed"}"#, 1.0).await;
    measured(&node, r#"tollgate_jobs_message_duration_seconds_count{queue="key"}"#, 40.0).await;
}

#[tokio::test]
async fn a_missing_price_or_provider_pauses_until_it_is_configured() {
    let node = Scripted::start(script).await;
    node.provider("p", json!({})).await;
    node.budget("cost_micros", 1_000_000).await;
    let batch = submit(&node, json!({"name": "q", "model": "p/m"}), prompts(3)).await;
    shown(&node, "/v1/queues/q", "pause_reason", "prices set p m").await;
    set(&node.url, Method::DELETE, "/v1/providers/p", &Value::Null).await;
    shown(&node, "/v1/queues/q", "pause_reason", "was removed").await;
    node.post("/v1/queues/q/batches", &prompts(1)).await.assert(400, "was removed");
    node.provider("p", json!({"prices": {"m": {"input": 1, "output": 1}}})).await;
    assert_eq!(shown(&node, &batch, "status", "completed").await["succeeded"], 3);

    node.provider("other", json!({})).await;
    node.provider("claude", json!({"kind": "anthropic", "api_key": "sk-1"})).await;
    for (message, problem) in [
        (json!({"prompt": "a", "model": "unlisted"}), "several routes or providers"),
        (json!({"url": "/v1/messages", "body": {"model": "p/m"}}), "only the OpenAI API"),
        (json!({"prompt": "a", "model": "claude/m", "parameters": {"seed": 1}}), "seed"),
    ] {
        node.post("/v1/queues/q/batches", &json!({"messages": [message]})).await.assert(400, problem);
    }
}

#[tokio::test]
async fn a_wait_names_the_limit_or_quotes_the_provider() {
    let node = Scripted::start(script).await;
    for (id, limits) in [("busy", json!({})), ("quota", json!({})), ("small", json!({"rpm": 1}))] {
        node.provider(id, json!({"limits": limits})).await;
    }
    // Another client's call pauses the provider.
    node.chat("busy/m", json!({})).await.assert(429, "Rate limit reached");
    let paused = submit(&node, queue("busy"), prompts(2)).await;
    let limited = submit(&node, json!({"name": "q", "providers": ["quota", "small"], "model": "m"}), prompts(4)).await;

    shown(&node, &format!("{paused}/messages"), "messages", "Rate limit reached for m").await;
    shown(&node, &format!("{limited}/messages"), "messages", "provider/small/rpm").await;
    assert_eq!(node.cluster.get(1, "/v1/queues/q").await.body["pause_reason"], Value::Null, "one account works");
    let series = r#"tollgate_provider_limit_utilization{provider="small",limit="rpm"}"#;
    measured(&node, series, 1.0).await;
}

#[tokio::test]
async fn concurrent_calls_stay_within_the_maximum_cost() {
    let node = Scripted::start(script).await;
    // A call costs 50 and reserves its cap. Without reported usage, it keeps the reservation.
    let cases = [
        ("capped", json!({"max_tokens": 100}), 500, 9),
        ("silent", json!({"max_tokens": 100}), 500, 5),
        ("uncapped", json!({}), 4_150, 2),
    ];
    let mut batches = Vec::new();
    for (id, parameters, most, _) in &cases {
        node.provider(id, json!({"prices": {"m": {"input": 0, "output": 1}}})).await;
        let batch = json!({"messages": vec!["Hello"; 20], "parameters": parameters, "max_cost_micros": most});
        batches.push(submit(&node, queue(id), batch).await);
    }
    for ((id, _, most, calls), batch) in cases.iter().zip(&batches) {
        let ended = shown(&node, batch, "status", "cancelled").await;
        assert_eq!((&ended["succeeded"], &ended["failed"]), (&json!(calls), &json!(0)), "{ended}");
        assert!(ended["cost_micros"].as_u64().is_some_and(|cost| cost <= *most), "{ended}");
        assert_eq!(
            node.requests.lock().iter().filter(|(to, body)| to == id && body["max_tokens"].is_u64()).count(),
            *calls
        );
    }

    set(&node.url, Method::POST, &format!("{}/resume", batches[0]), &json!({"max_cost_micros": 2_000})).await;
    assert_eq!(shown(&node, &batches[0], "status", "completed").await["cost_micros"], 1_000);
}

#[tokio::test]
async fn a_maximum_cost_keeps_a_cap_that_the_batch_sets_under_another_name() {
    let node = Scripted::start(script).await;
    node.provider("capped", json!({"prices": {"m": {"input": 0, "output": 1}}})).await;
    let messages = [json!({"url": "/v1/responses", "body": {"input": "Hello"}})];
    let batch = json!({"messages": messages, "parameters": {"max_tokens": 9_000}, "max_cost_micros": 20_000});
    submit(&node, queue("capped"), batch).await;
    node.await_requests(1).await;
    assert_eq!(node.requests.lock()[0].1["max_output_tokens"], 9_000);
}
