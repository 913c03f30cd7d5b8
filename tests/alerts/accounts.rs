//! Tests the alert on a provider's key or account.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::http::Uri;
use axum::response::Response;
use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::places;
use tollgate_test_support::llm::{ask, set};
use tollgate_test_support::wait::until;

use crate::scene::{SOON, Scene};
use crate::scripted::{completion, status};

/// Each provider is named after the cause that its alert must have.
const CAUSES: [&str; 4] = ["account_disabled", "key_rejected", "no_credit", "spend_limit"];

static IS_REPAIRED: AtomicBool = AtomicBool::new(false);

async fn respond(uri: Uri) -> Response {
    let error = |status_code, code: &str| status(status_code, json!({"error": {"code": code, "message": "No."}}));
    match uri.path().split('/').nth(1).filter(|_| !IS_REPAIRED.load(Ordering::Relaxed)) {
        Some("account_disabled") => error(401, "account_deactivated"),
        Some("key_rejected") => error(401, "invalid_api_key"),
        Some("no_credit") => error(429, "credit_balance_exhausted"),
        Some("spend_limit") => error(429, "api_key_spend_limit_exceeded"),
        _ => completion(1),
    }
}

#[tokio::test]
#[expect(clippy::disallowed_types, reason = "the mock provider listens on loopback")]
async fn an_account_problem_is_named_behind_a_fallback_and_lasts_until_a_call_succeeds() {
    let quick = json!({"rules": {"provider_account": {"keep_firing_for": "0s"}}});
    let mut scene = Scene::at(places(3), |_| "127.0.0.1".to_owned(), quick).await;
    let evaluator = scene.evaluator().await;
    let (urls, other) = (scene.cluster.urls(), evaluator % 3 + 1);
    let (url, third_url) = (&urls[other - 1], &urls[other % 3]);

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(axum::serve(listener, Router::new().fallback(respond)).into_future());
    for id in ["spare"].into_iter().chain(CAUSES) {
        let provider = json!({"id": id, "kind": "openai_compatible", "base_url": format!("http://{address}/{id}")});
        set(url, Method::POST, "/v1/providers", &provider).await;
    }
    for id in CAUSES {
        let route = json!({"providers": [{"id": id}, {"id": "spare", "priority": 2}]});
        set(url, Method::PUT, &format!("/v1/routes/via-{id}"), &route).await;
        let response = ask(url, &format!("via-{id}/m"), "Hello", json!({})).await;
        assert_eq!(response.status, 200, "{response:?}");
    }

    let causes = async |scene: &Scene| {
        let alerts = scene.alerts_at(other).await;
        let labels = alerts["firing"].as_array().into_iter().flatten().map(|alert| &alert["labels"]);
        Vec::from_iter(labels.filter(|it| it["cause"] == it["provider"]).map(|it| it["cause"].clone()))
    };
    until("each cause fires", SOON, async || causes(&scene).await == CAUSES).await;
    let is_sent = async || scene.capture.seen_by("slack").iter().any(|seen| seen.text.contains("account is disabled"));
    until("Slack gets the cause", SOON, is_sent).await;
    let series = r#"tollgate_llm_account_problem{provider="no_credit",cause="no_credit"}"#;
    assert_eq!(scene.cluster.metric(other, series).await, 1.0);

    // A new evaluator keeps the alerts of the providers that nobody calls.
    scene.cluster.kill(evaluator);
    IS_REPAIRED.store(true, Ordering::Relaxed);
    set(url, Method::DELETE, "/v1/routes/via-spend_limit", &Value::Null).await;
    set(url, Method::DELETE, "/v1/providers/spend_limit", &Value::Null).await;
    let is_resolved = async || {
        ask(third_url, "account_disabled/m", "Hello", json!({})).await;
        causes(&scene).await == CAUSES[1..3]
    };
    until("a success on another node and a removal each resolve one alert", SOON, is_resolved).await;
}
