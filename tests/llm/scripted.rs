//! A node in front of a provider whose responses a test scripts.

#![expect(clippy::disallowed_types, reason = "the mock provider listens on loopback")]

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::DefaultBodyLimit;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tollgate_test_support::cluster::{Cluster, HEALED};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::llm::{nodes, set, slow_node};
use tollgate_test_support::wait::until;

pub(crate) const CHAT: &str = "/openai/v1/chat/completions";

/// A node, and a mock server that can stand for several providers.
pub(crate) struct Scripted {
    pub(crate) cluster: Cluster,
    pub(crate) url: String,
    pub(crate) other_urls: Vec<String>,
    /// The provider ID and body of each request that the mock received.
    pub(crate) requests: Arc<Mutex<Vec<(String, Value)>>>,
    /// The mock responds only while this is `true`.
    pub(crate) responds: watch::Sender<bool>,
    provider_url: String,
}

/// A response of the node.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) text: String,
    headers: HeaderMap,
}

impl Reply {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("ASCII"))
    }

    #[track_caller]
    pub(crate) fn assert(&self, status: u16, text: &str) {
        assert!(self.status == status && self.text.contains(text), "expected {status} with {text:?}: {self:?}");
    }
}

impl Scripted {
    /// `script` maps a provider ID and a request body to the response. A multipart form arrives as `null`.
    pub(crate) async fn start(script: fn(&str, &Value) -> Response) -> Self {
        Self::with_nodes(1, script).await
    }

    pub(crate) async fn with_nodes(count: usize, script: fn(&str, &Value) -> Response) -> Self {
        Self::on(nodes(count).await, script).await
    }

    /// Returns `None` if the test must be skipped.
    pub(crate) async fn with_slow_commits(script: fn(&str, &Value) -> Response) -> Option<Self> {
        Some(Self::on(slow_node().await?, script).await)
    }

    async fn on((cluster, mut urls): (Cluster, Vec<String>), script: fn(&str, &Value) -> Response) -> Self {
        let (requests, (responds, gate)) = (Arc::<Mutex<Vec<_>>>::default(), watch::channel(true));
        let received = Arc::clone(&requests);
        let handler = move |uri: Uri, body: Bytes| {
            let (id, body) =
                (uri.path().split('/').nth(1).expect("an ID"), serde_json::from_slice(&body).unwrap_or(Value::Null));
            let (response, mut gate) = (script(id, &body), gate.clone());
            received.lock().push((id.to_owned(), body));
            async move {
                drop(gate.wait_for(|responds| *responds).await);
                response
            }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let provider_url = format!("http://{}", listener.local_addr().expect("an address"));
        tokio::spawn(
            axum::serve(listener, Router::new().fallback(handler).layer(DefaultBodyLimit::disable())).into_future(),
        );
        Self { cluster, url: urls.remove(0), other_urls: urls, requests, responds, provider_url }
    }

    pub(crate) async fn provider(&self, id: &str, more: Value) {
        let document =
            json!({"id": id, "kind": "openai_compatible", "base_url": format!("{}/{id}", self.provider_url)});
        set(&self.url, Method::POST, "/v1/providers", &merged(document, more)).await;
    }

    /// Adds a limit of `size` units in 30 days, named after its unit.
    pub(crate) async fn budget(&self, unit: &str, size: u64) {
        self.cluster
            .put_limit(1, unit, json!({"unit": unit, "rate": size, "per": "30d", "algorithm": "sliding_window"}))
            .await;
    }

    pub(crate) async fn remaining(&self, limit: &str) -> u64 {
        self.cluster.get(1, &format!("/v1/buckets/{limit}")).await.body["remaining"].as_u64().expect("a number")
    }

    pub(crate) async fn await_requests(&self, count: usize) {
        until("the provider has the requests", HEALED, async || self.requests.lock().len() >= count).await;
    }

    pub(crate) fn request(&self, path: &str, body: &Value) -> reqwest::RequestBuilder {
        client().post(format!("{}{path}", self.url)).body(body.to_string())
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Reply {
        reply(self.request(path, body)).await
    }

    pub(crate) async fn chat(&self, model: &str, more: Value) -> Reply {
        self.post(CHAT, &prompt(model, more)).await
    }
}

pub(crate) async fn reply(request: reqwest::RequestBuilder) -> Reply {
    let response = request.send_checked().await.expect("a response");
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    Reply { status, headers, text: response.text().await.expect("a body") }
}

pub(crate) fn prompt(model: &str, more: Value) -> Value {
    merged(json!({"model": model, "messages": [{"role": "user", "content": "Hello"}]}), more)
}

fn merged(mut object: Value, more: Value) -> Value {
    let Value::Object(more) = more else { panic!("{more} is not an object") };
    object.as_object_mut().expect("an object").extend(more);
    object
}

pub(crate) fn status(status: u16, body: Value) -> Response {
    (StatusCode::from_u16(status).expect("a status"), Json(body)).into_response()
}

/// A completion of ten input tokens.
pub(crate) fn completion(output: u64) -> Response {
    let choice = json!({"message": {"role": "assistant", "content": "Hi"}, "finish_reason": "stop"});
    status(200, json!({"choices": [choice], "usage": {"prompt_tokens": 10, "completion_tokens": output}}))
}

/// A stream with a pause before each event.
pub(crate) fn events(events: Vec<Value>) -> Response {
    let events = stream::iter(events).then(async |event| {
        tokio::time::sleep(Duration::from_millis(100)).await;
        Ok::<_, Infallible>(format!("data: {event}\n\n"))
    });
    ([("content-type", "text/event-stream")], Body::from_stream(events)).into_response()
}

/// A chat stream of ten input tokens, whose usage follows its `finish_reason`.
pub(crate) fn chat_events(output: u64) -> Vec<Value> {
    vec![
        json!({"choices": [{"delta": {"content": "Hi"}}]}),
        json!({"choices": [{"delta": {}, "finish_reason": "stop"}]}),
        json!({"choices": [], "usage": {"prompt_tokens": 10, "completion_tokens": output}}),
    ]
}
