//! Tests routes that fail over between the OpenAI and Anthropic formats.

use std::sync::Arc;

use axum::http::{StatusCode, Uri};
use axum::{Json, Router};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::llm::set;
use tollgate_test_support::node::Node;
use tollgate_test_support::scripted::serve;

const CHAT: &str = "/openai/v1/chat/completions";
const MESSAGES: &str = "/anthropic/v1/messages";

type Answer = (StatusCode, [(&'static str, &'static str); 1], String);

/// A provider that records its requests, and is overloaded once its script ends.
struct Provider {
    url: String,
    seen: Arc<Mutex<Vec<(Uri, Value)>>>,
}

async fn provider(script: Vec<Answer>) -> Provider {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let requests = Arc::clone(&seen);
    let respond = move |uri: Uri, Json(body): Json<Value>| async move {
        let mut requests = requests.lock();
        let next = script.get(requests.len()).cloned();
        requests.push((uri, body));
        next.unwrap_or_else(|| answer(503, &json!({"error": {"message": "overloaded"}})))
    };
    Provider { url: serve(Router::new().fallback(respond)).await, seen }
}

fn answer(status: u16, body: &Value) -> Answer {
    (StatusCode::from_u16(status).expect("a status"), [("content-type", "application/json")], body.to_string())
}

/// Starts a node whose route `chat` tries an overloaded provider, and then one that follows `script`.
async fn failover(kinds: [&str; 2], script: Vec<Answer>) -> (Node, Provider) {
    let overloaded = provider(Vec::new()).await;
    let (node, backup) = (Node::start(), provider(script).await);
    for (id, kind, url) in [("main", kinds[0], &overloaded.url), ("backup", kinds[1], &backup.url)] {
        set(&node.url, Method::POST, "/v1/providers", &json!({"id": id, "kind": kind, "base_url": url})).await;
    }
    let (main, other) = (json!({"id": "main", "model": "a"}), json!({"id": "backup", "model": "b", "priority": 1}));
    set(&node.url, Method::PUT, "/v1/routes/chat", &json!({"translate": true, "providers": [main, other]})).await;
    set(&node.url, Method::PUT, "/v1/routes/only", &json!({"translate": true, "providers": [other]})).await;
    (node, backup)
}

fn request(mut fields: Value) -> Value {
    fields["messages"] = json!([{"role": "user", "content": "Hi"}]);
    fields
}

fn events(events: &[Value]) -> Answer {
    let body = events.iter().map(|event| format!("data: {event}\n\n")).collect::<Vec<_>>().concat();
    (StatusCode::OK, [("content-type", "text/event-stream")], body)
}

/// Returns the data of each event of a streaming call.
async fn stream(node: &Node, path: &str, fields: Value) -> Vec<Value> {
    let text = node.send(Method::POST, path, request(fields).to_string()).await.text().await.expect("a body");
    assert!(text.contains("data: "), "{text}");
    let data = text.lines().filter_map(|line| line.strip_prefix("data: "));
    data.map(|data| data.parse().unwrap_or_else(|_| json!(data))).collect()
}

/// Returns the body of a request that the provider received at `path`.
fn received(provider: &Provider, number: usize, path: &str) -> Value {
    let (uri, body) = provider.seen.lock()[number].clone();
    assert_eq!(uri.path(), path);
    body
}

#[tokio::test]
async fn an_openai_client_fails_over_to_anthropic() {
    let usage = json!({"input_tokens": 3, "cache_read_input_tokens": 10, "output_tokens": 1});
    let call = json!({"type": "tool_use", "id": "toolu_1", "name": "f", "input": {"x": 1}});
    let streamed = [
        json!({"type": "message_start", "message": {"id": "1", "usage": usage}}),
        json!({"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}}),
        json!({"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": "Hello"}}),
        json!({"type": "content_block_stop", "index": 0}),
        json!({"type": "message_delta", "delta": {"stop_reason": "max_tokens"}, "usage": {"output_tokens": 5}}),
        json!({"type": "message_stop"}),
    ];
    let script = vec![
        answer(200, &json!({"id": "1", "content": [call], "stop_reason": "tool_use", "usage": usage})),
        events(&streamed),
        events(&streamed[..3]),
    ];
    let (node, backup) = failover(["openai_compatible", "anthropic"], script).await;

    let tools = json!([{"type": "function", "function": {"name": "f"}}]);
    let whole = node.post(CHAT, request(json!({"model": "chat", "n": 1, "tools": tools}))).await;
    assert_eq!(
        whole.body["choices"][0]["message"]["tool_calls"][0]["function"]["arguments"], r#"{"x":1}"#,
        "{whole:?}"
    );
    let sent = received(&backup, 0, "/v1/messages");
    assert!(sent["model"] == "b" && sent["max_tokens"].is_u64() && sent["tools"][0]["name"] == "f", "{sent}");

    let fields = json!({"model": "chat", "stream": true, "stream_options": {"include_usage": true}});
    let chunks = stream(&node, CHAT, fields).await;
    assert_eq!(chunks[1]["choices"][0]["delta"]["content"], "Hello");
    assert_eq!(chunks[2]["choices"][0]["finish_reason"], "length");
    assert_eq!(chunks[3]["usage"]["total_tokens"], 18);
    assert_eq!(chunks[4..], ["[DONE]"]);

    let interrupted = stream(&node, CHAT, json!({"model": "only", "stream": true})).await;
    assert!(interrupted.len() == 3 && interrupted[2]["error"].is_object(), "{interrupted:?}");

    let rejected = node.post(CHAT, request(json!({"model": "only", "logprobs": true}))).await;
    assert!(rejected.status == 400 && rejected.body["error"]["param"] == "logprobs", "{rejected:?}");
    assert_eq!(backup.seen.lock().len(), 3);
}

#[tokio::test]
async fn an_anthropic_client_fails_over_to_openai() {
    let usage = json!({"prompt_tokens": 13, "completion_tokens": 5, "prompt_tokens_details": {"cached_tokens": 10}});
    let call = json!({"index": 0, "id": "call_1", "function": {"name": "f", "arguments": "{}"}});
    let script = vec![
        answer(200, &json!({"choices": [{"message": {"content": "Hello"}, "finish_reason": "stop"}], "usage": usage})),
        events(&[
            json!({"choices": [{"delta": {"tool_calls": [call]}, "finish_reason": "tool_calls"}]}),
            json!({"choices": [], "usage": usage}),
        ]),
        answer(400, &json!({"error": {"message": "bad schema", "type": "invalid_request_error"}})),
    ];
    let (node, backup) = failover(["anthropic", "openai_compatible"], script).await;

    let whole = node.post(MESSAGES, request(json!({"model": "chat", "max_tokens": 9, "system": "Be brief"}))).await;
    assert!(whole.body["content"][0]["text"] == "Hello" && whole.body["usage"]["input_tokens"] == 3, "{whole:?}");
    let sent = received(&backup, 0, "/chat/completions");
    assert!(sent["model"] == "b" && sent["max_tokens"] == 9 && sent["messages"][0]["role"] == "system", "{sent}");

    let events = stream(&node, MESSAGES, json!({"model": "chat", "max_tokens": 9, "stream": true})).await;
    assert_eq!(received(&backup, 1, "/chat/completions")["stream_options"]["include_usage"], true);
    assert_eq!(events[1]["content_block"]["id"], "call_1");
    assert_eq!(events[4]["usage"], whole.body["usage"]);
    assert_eq!(events[5..], [json!({"type": "message_stop"})]);

    for (top_k, message) in [(Some(5), "`top_k`"), (None, "bad schema")] {
        let error = node.post(MESSAGES, request(json!({"model": "only", "max_tokens": 9, "top_k": top_k}))).await;
        assert!(error.status == 400 && error.body["type"] == "error", "{error:?}");
        assert!(error.body["error"]["message"].to_string().contains(message), "{error:?}");
    }
}
