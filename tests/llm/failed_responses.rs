//! Tests responses that report a failure with status 200.

use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tollgate_test_support::binary::run;

use crate::scripted::{Scripted, chat_events, completion, status};

/// Every response of the provider `bad` costs this many millionths of a dollar, and one of `good` 11.
const FAILED_COST: u64 = 15;

/// The provider `bad` responds with the request's `metadata`: a body, or a list of events.
fn script(id: &str, body: &Value) -> Response {
    let stream = |events: &[Value]| {
        let events: String = events.iter().map(|event| format!("data: {event}\n\n")).collect();
        ([("content-type", "text/event-stream")], events + "data: [DONE]\n\n").into_response()
    };
    match (id, &body["metadata"]) {
        ("bad", Value::Array(events)) => stream(events),
        ("bad", response) => status(200, response.clone()),
        _ if body["stream"] == true => stream(&chat_events(1)),
        _ => completion(1),
    }
}

async fn start() -> Scripted {
    let node = Scripted::start(script).await;
    for id in ["bad", "good"] {
        node.provider(id, json!({"prices": {"*": {"input": 1, "output": 1}}})).await;
    }
    run(&node.url, "routes put both --provider bad --provider good:1", 0);
    run(&node.url, "routes put once --provider bad --attempts 1", 0);
    node.budget("cost_micros", 1_000_000).await;
    node
}

fn billed(mut response: Value) -> Value {
    response["usage"] = json!({"prompt_tokens": 10, "completion_tokens": 5});
    response
}

fn ending(reason: &str) -> Value {
    json!({"choices": [{"message": {"content": "Hal"}, "finish_reason": reason}]})
}

/// Checks that the budget and the spend report have this amount.
async fn assert_charged(node: &Scripted, micros: u64) {
    let reported = node.cluster.get(1, "/v1/spend").await.body["total"]["cost_micros"].as_u64();
    assert_eq!((1_000_000 - node.remaining("cost_micros").await, reported), (micros, Some(micros)));
}

#[tokio::test]
async fn each_kind_of_failure_is_charged_fails_over_and_is_not_cached() {
    let node = start().await;
    let native = json!({"finish_reason": "stop", "native_finish_reason": "MALFORMED_FUNCTION_CALL"});
    let cases = [
        (ending("error"), "`error`"),
        (ending("insufficient_system_resource"), "`insufficient_system_resource`"),
        (ending("abort"), "`abort`"),
        (ending("function_call_filter: MALFORMED_FUNCTION_CALL"), "`malformed_function_call`"),
        (json!({"choices": [native]}), "`malformed_function_call`"),
        (json!({"choices": [{"finish_reason": "stop"}, {"error": {"code": 502, "message": "gone"}}]}), "gone"),
        (json!({"error": {"code": 502, "message": "gone"}}), "gone"),
        (json!({"choices": []}), "no choices"),
        (json!({"choices": null}), "no choices"),
    ];

    // Each case has its own model, and so its own circuit breaker.
    for (model, (response, message)) in cases.iter().enumerate() {
        let request = json!({"temperature": 0, "max_tokens": 9, "metadata": billed(response.clone())});
        for _ in 0..2 {
            node.chat(&format!("once/{model}"), request.clone()).await.assert(502, message);
        }
        let saved = node.chat(&format!("both/{model}"), request).await;
        assert_eq!((saved.status, saved.header("x-tollgate-provider")), (200, "good"), "{response}");
    }
    assert_eq!(node.requests.lock().len(), 4 * cases.len());
    assert_charged(&node, (3 * FAILED_COST + 11) * cases.len() as u64).await;
}

#[tokio::test]
async fn the_only_provider_is_retried() {
    let node = start().await;
    let failed = node.chat("bad/m", json!({"max_tokens": 9, "metadata": billed(ending("error"))})).await;
    assert_eq!((failed.status, failed.header("x-tollgate-attempts")), (502, "4"));
    assert_charged(&node, 4 * FAILED_COST).await;
}

#[tokio::test]
async fn a_failed_response_of_the_responses_api_is_an_error() {
    let node = start().await;
    let response = json!({"id": "r", "status": "failed", "error": null});
    let request = json!({"model": "once/m", "input": "Hello", "max_output_tokens": 20, "metadata": response});
    node.post("/openai/v1/responses", &request).await.assert(502, "the status `failed`");
    assert_eq!(node.remaining("cost_micros").await, 1_000_000, "it has neither usage nor output");
}

#[tokio::test]
async fn a_truncated_or_filtered_response_is_no_failure() {
    let node = start().await;
    for reason in ["length", "content_filter"] {
        node.chat("both/m", json!({"metadata": billed(ending(reason))})).await.assert(200, reason);
    }
}

#[tokio::test]
async fn a_stream_fails_over_before_its_output_and_ends_with_an_error_after_it() {
    let node = start().await;
    let delta = |delta: Value| json!({"choices": [{"delta": delta}]});
    let (role, text) = (delta(json!({"role": "assistant", "content": ""})), delta(json!({"content": "Hal"})));
    let (end, usage) = (json!({"choices": [{"delta": {}, "finish_reason": "error"}]}), billed(json!({"choices": []})));
    let request = |events: Value| json!({"stream": true, "temperature": 0, "max_tokens": 9, "metadata": events});

    for (model, events) in [("both/early", json!([role, end, usage])), ("both/empty", json!([usage]))] {
        let saved = node.chat(model, request(events)).await;
        assert_eq!((saved.status, saved.header("x-tollgate-provider")), (200, "good"), "{saved:?}");
    }
    for _ in 0..2 {
        let broken = node.chat("both/late", request(json!([role, text, end, usage]))).await;
        broken.assert(200, r#"data: {"error":"#);
        assert!(broken.text.contains("Hal") && broken.header("x-tollgate-cache") == "miss", "{broken:?}");
    }
    assert_charged(&node, 4 * FAILED_COST + 2 * 11).await;
}
