//! A mock provider that keeps its own bill, and the budget and report to compare it with.
#![expect(clippy::disallowed_types, reason = "the mock provider needs a socket")]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tollgate_test_support::cluster::{Cluster, READY};
use tollgate_test_support::llm::set;
use tollgate_test_support::wait::until;

/// Prices in dollars per million tokens, which equal micro-dollars per token.
pub(crate) const INPUT_PRICE: u64 = 2;
pub(crate) const OUTPUT_PRICE: u64 = 10;

/// Serves the model `m`, whose responses have a random length up to `max_tokens`.
pub(crate) struct BillingProvider {
    /// The cost of each call in micro-dollars, by `user`. A call is billed on arrival, even if it is never read.
    pub(crate) bill: Mutex<BTreeMap<String, Vec<u64>>>,
    /// The users whose responses do not end. Their streams go silent after the first event.
    pub(crate) held: watch::Sender<Vec<&'static str>>,
}

impl BillingProvider {
    /// Starts the provider and adds it to the node at `url`.
    pub(crate) async fn start(url: &str) -> Arc<Self> {
        let provider = Arc::new(Self { bill: Mutex::default(), held: watch::Sender::default() });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let base_url = format!("http://{}/v1", listener.local_addr().expect("an address"));
        tokio::spawn(
            axum::serve(listener, Router::new().fallback(respond).with_state(Arc::clone(&provider))).into_future(),
        );
        add_provider(url, "billing", &base_url).await;
        provider
    }

    pub(crate) fn total(&self) -> u64 {
        self.bill.lock().values().flatten().sum()
    }
}

async fn respond(State(provider): State<Arc<BillingProvider>>, Json(request): Json<Value>) -> Response {
    let user = request["user"].as_str().expect("a user").to_owned();
    let input = request["messages"].to_string().len() as u64 / 4;
    let output = fastrand::u64(1..=request["max_tokens"].as_u64().unwrap_or(1_000_000));
    provider.bill.lock().entry(user.clone()).or_default().push(input * INPUT_PRICE + output * OUTPUT_PRICE);

    let usage = json!({"prompt_tokens": input, "completion_tokens": output, "total_tokens": input + output});
    let generated = async move {
        tokio::time::sleep(Duration::from_millis(fastrand::u64(..100))).await;
        drop(provider.held.subscribe().wait_for(|held| !held.contains(&user.as_str())).await);
    };
    if request["stream"] != true {
        generated.await;
        let choice = json!({"message": {"role": "assistant", "content": "Hi"}, "finish_reason": "stop"});
        return Json(json!({"choices": [choice], "usage": usage})).into_response();
    }

    let first = json!({"choices": [{"delta": {"content": "Hi"}}]});
    let rest = async move {
        generated.await;
        let finish = json!({"choices": [{"delta": {}, "finish_reason": "stop"}]});
        format!("data: {finish}\n\ndata: {}\n\ndata: [DONE]\n\n", json!({"choices": [], "usage": usage}))
    };
    let events = stream::iter([format!("data: {first}\n\n")]).chain(stream::once(rest));
    ([("content-type", "text/event-stream")], Body::from_stream(events.map(Ok::<_, Infallible>))).into_response()
}

/// Adds a provider of the priced model `m`.
pub(crate) async fn add_provider(url: &str, id: &str, base_url: &str) {
    let models = json!({"m": {"name": "m", "input_price": INPUT_PRICE, "output_price": OUTPUT_PRICE}});
    let provider = json!({"id": id, "kind": "openai_compatible", "base_url": base_url, "models": models});
    set(url, Method::POST, "/v1/providers", &provider).await;
}

/// Adds the monthly limit `budget`.
pub(crate) async fn add_budget(url: &str, micros: u64) {
    // The month must not end during the test. It ends 14 hours apart in these zones.
    let is_near_midnight = jiff::Timestamp::now().as_second() % 86_400 > 80_000;
    let calendar = if is_near_midnight { "Pacific/Kiritimati" } else { "utc" };
    let limit =
        json!({"unit": "cost_micros", "rate": micros, "per": "1mo", "algorithm": "fixed_window", "calendar": calendar});
    set(url, Method::PUT, "/v1/limits/budget", &limit).await;
}

/// The micro-dollars that `budget` was charged.
pub(crate) async fn charged(cluster: &Cluster, node: usize) -> u64 {
    let bucket = read(cluster, node, "/v1/buckets/budget").await;
    bucket["limit"].as_u64().expect("a limit") - bucket["remaining"].as_u64().expect("a remainder")
}

/// The micro-dollars in the spend report, by user.
pub(crate) async fn reported(cluster: &Cluster, node: usize) -> BTreeMap<String, u64> {
    let report = read(cluster, node, "/v1/spend?by=user&since=2d").await;
    let entry = |row: &Value| {
        (row["user"].as_str().unwrap_or_default().to_owned(), row["cost_micros"].as_u64().expect("a cost"))
    };
    report["rows"].as_array().expect("rows").iter().map(entry).collect()
}

/// Reads a resource, and retries during an election.
async fn read(cluster: &Cluster, node: usize, path: &str) -> Value {
    let mut body = Value::Null;
    let is_read = async || {
        let response = cluster.get(node, path).await;
        assert!(matches!(response.status, 200 | 503), "{path}: {response:?}");
        body = response.body;
        response.status == 200
    };
    until(path, READY, is_read).await;
    body
}
