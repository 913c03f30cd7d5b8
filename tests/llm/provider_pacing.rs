//! Checks that calls are paced as providers count them, and as their headers report.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use futures::future::join_all;
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::Instant;
use tollgate_test_support::cluster::HEALED;
use tollgate_test_support::llm::set;
use tollgate_test_support::wait::until;

use crate::scripted::{Scripted, completion};

/// When the requests arrived at each provider. The tests use different IDs.
static ARRIVALS: Mutex<BTreeMap<String, Vec<Instant>>> = Mutex::new(BTreeMap::new());

/// Responds with the headers that the request has in `headers`.
fn script(id: &str, body: &Value) -> Response {
    ARRIVALS.lock().entry(id.to_owned()).or_default().push(Instant::now());
    let headers = body["headers"].as_object().into_iter().flatten();
    let headers = headers.map(|(name, value)| (format!("x-ratelimit-{name}"), value.to_string()));
    (axum::response::AppendHeaders(headers.collect::<Vec<_>>()), completion(1)).into_response()
}

/// Sends `calls` at once, and checks that each further `most` arrive at least a second later. Measuring from the start
/// keeps a slow machine from failing the test.
async fn check_paced(node: &Scripted, id: &str, calls: usize, most: usize) {
    let (started, model) = (Instant::now(), format!("{id}/m"));
    for reply in join_all((0..calls).map(|_| node.chat(&model, json!({})))).await {
        reply.assert(200, "");
    }
    let arrivals = ARRIVALS.lock().remove(id).expect("requests arrived");
    assert_eq!(arrivals.len(), calls);
    for (index, arrival) in arrivals.iter().enumerate() {
        assert!(*arrival - started >= Duration::from_secs((index / most) as u64), "request {index} at {id} is early");
    }
}

async fn capacity(node: &Scripted, provider: &str, limit: &str) -> Value {
    node.cluster.get(1, &format!("/v1/buckets/provider%2F{provider}%2F{limit}")).await.body["limit"].take()
}

#[tokio::test]
async fn a_window_and_azures_second_are_never_exceeded() {
    let node = Scripted::start(script).await;
    node.provider("window", json!({"limits": {"limit": 10, "time_window": 1}})).await;
    node.provider("azure", json!({"kind": "azure_openai", "limits": {"rpm": 3_000}})).await;
    tokio::join!(check_paced(&node, "window", 25, 10), check_paced(&node, "azure", 150, 50));
}

#[tokio::test]
async fn a_limit_per_minute_does_not_refill_within_its_minute() {
    let node = Scripted::start(script).await;
    for (id, limits) in [("rpm", json!({"rpm": 2})), ("otpm", json!({"otpm": 2}))] {
        node.provider(id, json!({"limits": limits})).await;
        let route = json!({"providers": [{"id": id}], "on_limit": "fail"});
        set(&node.url, Method::PUT, &format!("/v1/routes/{id}"), &route).await;
        let call = async || node.chat(&format!("{id}/m"), json!({"max_tokens": 1})).await;
        call().await.assert(200, "");
        call().await.assert(200, "");

        // A token bucket would admit the next call after 30 seconds.
        let denied = call().await;
        assert!(denied.header("retry-after").parse::<u64>().is_ok_and(|seconds| seconds > 30), "{denied:?}");
    }
}

#[tokio::test]
async fn a_reported_capacity_counts_in_its_renewal_period() {
    let node = Scripted::start(script).await;
    node.provider("renewed", json!({"models": {"m": {"name": "m"}}, "limits": {"rpm": 120, "tpm": 60_000}})).await;
    let headers = json!({
        "limit-requests": 20, "remaining-requests": 19, "renewalperiod-requests": 10,
        "limit-tokens": 5_000, "remaining-tokens": 4_000, "renewalperiod-tokens": 10,
    });
    let reply = node.chat("renewed/m", json!({"headers": headers})).await;
    assert_eq!(reply.header("x-ratelimit-renewalperiod-requests"), "10");
    until("the period is known", HEALED, async || capacity(&node, "renewed", "rpm-10s").await == 20).await;
    for (limit, expected) in [("rpm", 120), ("tpm", 30_000), ("tpm-10s", 5_000)] {
        assert_eq!(capacity(&node, "renewed", limit).await, expected, "{limit}");
    }
    assert!(node.remaining("provider%2Frenewed%2Frpm").await >= 119);
}

#[tokio::test]
async fn one_models_exhausted_tokens_hold_back_only_that_model() {
    let node = Scripted::start(script).await;
    node.provider("shared", json!({"limits": {"tpm": 6_000}})).await;
    set(&node.url, Method::PUT, "/v1/routes/strict", &json!({"providers": [{"id": "shared"}], "on_limit": "fail"}))
        .await;
    let exhausted = json!({"max_tokens": 1, "headers": {"limit-tokens": 6_000, "remaining-tokens": 0}});
    let started = Instant::now();
    node.chat("shared/a", exhausted).await.assert(200, "");
    node.chat("strict/b", json!({"max_tokens": 5_000})).await.assert(200, "");
    node.chat("strict/a", json!({"max_tokens": 5_000})).await.assert(429, "rate limiting");

    // A hundred tokens return in a second.
    node.chat("shared/a", json!({"max_tokens": 100})).await.assert(200, "");
    assert!(started.elapsed() >= Duration::from_secs(1));
    assert_eq!(node.requests.lock().len(), 3);
}
