//! Tests the export of OpenTelemetry spans to a mock collector.

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use bytes::Bytes;
use parking_lot::Mutex;
use protobuf::well_known_types::Empty;
use protobuf::{Message, UnknownValues};
use reqwest::Method;
use serde_json::json;
use tollgate_test_support::cluster::READY;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::llm::set;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::scripted::serve;
use tollgate_test_support::wait::until;

type Exports = Arc<Mutex<Vec<Bytes>>>;

/// Starts a collector that fails its first request.
async fn collector(exports: Exports) -> String {
    let receive = move |headers: HeaderMap, body: Bytes| async move {
        assert!(headers["authorization"] == "Bearer a" && headers["content-type"] == "application/x-protobuf");
        let mut exports = exports.lock();
        exports.push(body);
        if exports.len() == 1 { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK }
    };
    serve(Router::new().route("/v1/traces", post(receive))).await
}

fn field(message: &[u8], number: u32) -> UnknownValues {
    Empty::parse_from_bytes(message).expect("protobuf").unknown_fields.get(number).cloned().unwrap_or_default()
}

/// Returns the strings or messages at a path of field numbers.
fn at(message: &[u8], path: &[u32]) -> Vec<Vec<u8>> {
    let Some((number, rest)) = path.split_first() else { return vec![message.to_vec()] };
    field(message, *number).length_delimited.iter().flat_map(|inner| at(inner, rest)).collect()
}

/// Returns an attribute that is an integer, a string or a list of strings.
fn attribute(span: &[u8], key: &str) -> String {
    let pair = at(span, &[9]).into_iter().find(|pair| at(pair, &[1]) == [key.as_bytes()]).expect(key);
    let value = at(&pair, &[2]).concat();
    let text = String::from_utf8([at(&value, &[1]), at(&value, &[5, 1, 1])].concat().concat()).expect("text");
    field(&value, 3).varint.first().map_or(text, u64::to_string)
}

async fn call(node: &Node, model: &str, flags: &str) {
    let body = json!({"model": model, "stream": true, "messages": [{"role": "user", "content": "confidential"}]});
    let request = client().post(format!("{}/openai/v1/chat/completions", node.url)).json(&body);
    let request = request.header("traceparent", format!("00-{}-{}-{flags}", "ab".repeat(16), "cd".repeat(8)));
    request.send_checked().await.expect("a response").bytes().await.expect("a body");
}

#[tokio::test(flavor = "multi_thread")]
async fn sampled_calls_are_exported_in_the_callers_trace_without_content() {
    let (provider, exports) = (Provider::start(&[]), Exports::default());
    let folder = tempfile::tempdir().expect("a temporary folder");
    let token = folder.path().join("token");
    std::fs::write(&token, "Bearer a\n").expect("a writable folder");
    let tracing = json!({"endpoint": collector(Arc::clone(&exports)).await, "sample_ratio": 0,
                         "headers": {"authorization_file": token}});
    let node = Home::with_config(&json!({"tracing": tracing}).to_string()).start();
    let document = provider.document("example", &json!({"models": {"m": {"name": "m"}}}));
    set(&node.url, Method::POST, "/v1/providers", &document).await;

    call(&node, "example/m", "01").await;
    let tokens = provider.counted().await.tokens;
    until("the export is retried", READY, async || exports.lock().len() == 2).await;
    call(&node, "example/m", "00").await;
    call(&node, "example/m", "invalid").await;
    call(&node, "unknown", "01").await;
    node.stop();
    until("the last span is flushed", READY, async || exports.lock().len() > 2).await;

    let exported = exports.lock()[1..].concat();
    assert!(!String::from_utf8_lossy(&exported).contains("confidential"));
    let [served, failed]: [Vec<u8>; 2] = at(&exported, &[1, 2, 2]).try_into().expect("two spans");
    assert_eq!([1, 4, 5].map(|number| at(&served, &[number]).concat()), [&[0xab; 16][..], &[0xcd; 8], b"chat m"]);
    for (key, value) in [
        ("gen_ai.operation.name", "chat"),
        ("gen_ai.provider.name", "openai"),
        ("gen_ai.response.finish_reasons", "stop"),
        ("tollgate.provider", "example"),
    ] {
        assert_eq!(attribute(&served, key), value);
    }
    let count = |kind: &str| attribute(&served, &format!("gen_ai.usage.{kind}_tokens")).parse::<u64>().expect(kind);
    assert_eq!(count("input") + count("output"), tokens);
    assert_eq!(attribute(&failed, "error.type"), "invalid");
    assert_eq!([&served, &failed].map(|span| at(span, &[15]).len()), [0, 1], "only the failure has a status");
}
