//! Tests the proxy's sharing, retries and failover against the errors that real providers send.

use axum::response::{IntoResponse, Response};
use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::llm::set;

use crate::scripted::{CHAT, Scripted, chat_events, completion, events, prompt, reply, status};

const RESPONSES: &str = "/openai/v1/responses";

/// The provider `backup` succeeds. The others fail in the way that the model names.
fn failing(provider: &str, body: &Value) -> Response {
    let error = |code, kind: &str, message: &str| status(code, json!({"error": {"type": kind, "message": message}}));
    match body["model"].as_str().filter(|_| provider != "backup").unwrap_or_default() {
        "credit" => error(400, "invalid_request_error", "Your credit balance is too low to access the Anthropic API."),
        "context" => error(400, "exceed_context_size_error", "the request exceeds the available context size"),
        "forbidden" => error(403, "permission_error", "Project does not have access to model forbidden"),
        "key" => error(401, "authentication_error", "Incorrect API key provided: sk-ab***yz"),
        "final" => ([("x-should-retry", "false")], error(503, "api_error", "closed today")).into_response(),
        "paused" => ([("retry-after", "7200")], error(429, "rate_limit_error", "daily limit")).into_response(),
        "text" => (axum::http::StatusCode::NOT_FOUND, "no such deployment").into_response(),
        "invalid" => {
            events(vec![json!({"error": {"code": 400, "type": "invalid_request_error", "message": "bad tool"}})])
        }
        "azure" => events(vec![
            json!({"type": "response.created", "response": {"id": "resp_1", "status": "in_progress"}}),
            json!({"type": "error", "error": {"type": "too_many_requests", "code": "too_many_requests", "message": "slow"}}),
        ]),
        _ if body["seed"] == 13 => error(500, "server_error", "cannot decode the input"),
        _ => completion(5),
    }
}

#[tokio::test]
async fn sampled_and_stateful_calls_are_shared_only_on_request() {
    let node = Scripted::start(failing).await;
    node.provider("p", json!({})).await;
    let turn = json!({"model": "m", "input": "Go on", "temperature": 0, "store": false, "conversation": "conv_1"});
    for (path, body, directives, expected) in [
        (CHAT, prompt("m", json!({"temperature": 1.2})), "", 4),
        (CHAT, prompt("m", json!({})), "", 4),
        (RESPONSES, turn, "", 4),
        (CHAT, prompt("m", json!({"temperature": 0})), "", 1),
        (CHAT, prompt("m", json!({"temperature": 1.2})), "ttl=60", 1),
    ] {
        for _ in 0..4 {
            reply(node.request(path, &body).header("x-tollgate-cache", directives)).await.assert(200, "");
        }
        assert_eq!(node.requests.lock().drain(..).count(), expected, "{body} {directives}");
    }
}

#[tokio::test]
async fn one_bad_request_does_not_open_the_breaker_however_often_it_is_retried() {
    let node = Scripted::start(failing).await;
    node.provider("p", json!({})).await;
    set(&node.url, Method::PUT, "/v1/routes/r", &json!({"providers": [{"id": "p"}], "attempts": 2})).await;
    for _ in 0..6 {
        node.chat("r/m", json!({"seed": 13})).await.assert(500, "cannot decode the input");
    }
    node.chat("r/m", json!({})).await.assert(200, "");
    assert_eq!(node.cluster.get(1, "/v1/mode").await.body["mode"], "normal");
}

#[tokio::test]
async fn a_final_error_reaches_the_caller_after_one_attempt() {
    let node = Scripted::start(failing).await;
    node.provider("p", json!({})).await;
    for (model, status, message, should_retry) in [
        ("forbidden", 403, "does not have access", ""),
        ("key", 502, "Incorrect API key provided: (secret)", "false"),
        ("final", 503, "closed today", "false"),
        ("paused", 429, "daily limit", "false"),
        ("text", 404, "no such deployment", ""),
        ("invalid", 200, "bad tool", ""),
    ] {
        let response = node.chat(model, json!({"stream": true})).await;
        response.assert(status, message);
        assert_eq!(
            (response.header("x-should-retry"), node.requests.lock().drain(..).count()),
            (should_retry, 1),
            "{model}"
        );
    }
}

#[tokio::test]
async fn a_route_fails_over_when_only_its_first_provider_cannot_serve_the_call() {
    let node = Scripted::start(failing).await;
    node.provider("first", json!({"limits": {"tpm": 20_000}})).await;
    node.provider("backup", json!({})).await;
    let route = json!({"providers": [{"id": "first"}, {"id": "backup", "priority": 1}], "on_limit": "fallback"});
    set(&node.url, Method::PUT, "/v1/routes/r", &route).await;
    let large = "word ".repeat(30_000);
    for (model, input) in [("credit", "Hi"), ("context", "Hi"), ("forbidden", "Hi"), ("azure", "Hi"), ("m", &large)] {
        let response =
            node.post(RESPONSES, &json!({"model": format!("r/{model}"), "input": input, "stream": true})).await;
        assert_eq!((response.status, response.header("x-tollgate-provider")), (200, "backup"), "{model}: {response:?}");
    }
}

#[tokio::test]
async fn fields_that_a_server_rejects_are_not_added_again() {
    let node = Scripted::start(|_, body| {
        let unsupported = |param: &str, message: &str| {
            status(400, json!({"error": {"param": param, "code": "unsupported_parameter", "message": message}}))
        };
        if body.get("stream_options").is_some() {
            unsupported("stream_options", "Unknown parameter")
        } else if body.get("max_tokens").is_some() {
            unsupported("max_tokens", "Use 'max_completion_tokens' instead.")
        } else {
            events(chat_events(0)[..2].to_vec())
        }
    })
    .await;
    node.provider("p", json!({})).await;
    node.budget("output_tokens", 100_000).await;
    for expected in [3, 4] {
        node.chat("m", json!({"stream": true})).await.assert(200, "Hi");
        assert_eq!(node.requests.lock().len(), expected);
    }
    assert_eq!(node.requests.lock()[3].1["max_completion_tokens"], 25_000);
    assert_eq!(node.remaining("output_tokens").await, 100_000 - 2 * "Hi".len() as u64);
}
