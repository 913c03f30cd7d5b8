//! A provider with OpenAI's endpoints that records its requests, and stores responses and conversations.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tollgate_test_support::llm::set;
use tollgate_test_support::scripted::serve;

/// The provider's API key, which its stored objects echo.
pub(crate) const KEY: &str = "sk-recording-0123456789";

#[derive(Clone, Default)]
pub(crate) struct Recording(Arc<Mutex<Records>>);

#[derive(Default)]
struct Records {
    id: &'static str,
    requests: Vec<Received>,
    stored: BTreeMap<String, Value>,
}

#[derive(Clone, Debug)]
pub(crate) struct Received {
    /// The method, path and query.
    pub(crate) line: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
}

impl Recording {
    /// Starts a provider that serves any model, and adds it to the node at `url`.
    pub(crate) async fn add(url: &str, id: &'static str) -> Self {
        let provider = Self::default();
        provider.0.lock().id = id;
        let base_url = serve(Router::new().fallback(respond).with_state(provider.clone())).await + "/v1";
        let document = json!({"id": id, "kind": "openai", "base_url": base_url, "api_key": KEY});
        set(url, Method::POST, "/v1/providers", &document).await;
        provider
    }

    pub(crate) fn requests(&self) -> Vec<Received> {
        self.0.lock().requests.clone()
    }

    pub(crate) fn last(&self) -> Received {
        self.requests().pop().expect("the provider received a request")
    }

    /// Stores a completed response of 30 tokens.
    pub(crate) fn complete(&self, id: &str) {
        self.0.lock().stored.insert(id.to_owned(), object(id, "completed"));
    }
}

fn object(id: &str, status: &str) -> Value {
    let usage = (status == "completed").then(|| json!({"input_tokens": 10, "output_tokens": 20}));
    json!({"id": id, "status": status, "error": null, "usage": usage, "output": [], "metadata": {"key": KEY}})
}

async fn respond(
    State(provider): State<Recording>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let (mut records, body) = (provider.0.lock(), String::from_utf8_lossy(&body).into_owned());
    let request: Value = serde_json::from_str(&body).unwrap_or_default();
    records.requests.push(Received { line: format!("{method} {uri}"), headers, body });

    let found = match uri.path().split('/').skip(2).collect::<Vec<_>>()[..] {
        ["audio", "speech"] => return ([("content-type", "audio/mpeg")], &b"\xff\xfb"[..]).into_response(),
        ["audio", _] => return "Hello".into_response(),
        ["models"] => Some(json!({"data": [{"id": "gpt-4o"}, {"id": format!("only-{}", records.id)}]})),
        ["responses", "compact" | "input_tokens"] => Some(json!({"input_tokens": 10})),
        [collection @ ("responses" | "conversations")] => {
            let id = format!("{}_{}{}", &collection[..4], records.id, records.requests.len());
            let created = object(&id, if request["background"] == true { "queued" } else { "completed" });
            Some(records.stored.entry(id).or_insert(created).clone())
        }
        ["responses" | "conversations", id] if method == Method::DELETE => records.stored.remove(id),
        ["responses", id, "cancel"] => records.stored.insert(id.to_owned(), object(id, "cancelled")),
        ["responses" | "conversations", id] => records.stored.get(id).cloned(),
        _ => Some(json!({"data": [], "results": [], "choices": [{"finish_reason": "stop"}]})),
    };
    let Some(found) = found else {
        return (StatusCode::NOT_FOUND, Json(json!({"error": {"message": "no such object"}}))).into_response();
    };
    if request["stream"] == true || uri.query().is_some_and(|query| query.contains("stream=true")) {
        let event = json!({"type": "response.completed", "response": found});
        return ([("content-type", "text/event-stream")], format!("event: response.completed\ndata: {event}\n\n"))
            .into_response();
    }
    Json(found).into_response()
}
