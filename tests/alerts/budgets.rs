//! Tests the alerts on LLM budgets.

#![expect(clippy::disallowed_types, reason = "the mock provider listens on a socket")]

use axum::{Json, Router};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tollgate_test_support::cluster::places;
use tollgate_test_support::llm::{ask, set};
use tollgate_test_support::wait::until;

use crate::scene::{SOON, Scene};

const RULE: &str = "budget_used";

/// Starts a provider that bills `seed` tokens. A call of one token lasts until the returned sender is dropped.
async fn provider(url: &str) -> watch::Sender<()> {
    let (release, gate) = watch::channel(());
    let handler = move |Json(body): Json<Value>| {
        let mut gate = gate.clone();
        async move {
            while body["seed"] == 1 && gate.changed().await.is_ok() {}
            Json(json!({"choices": [{}], "usage": {"prompt_tokens": 0, "completion_tokens": body["seed"]}}))
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let base_url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(axum::serve(listener, Router::new().fallback(handler)).into_future());
    set(url, Method::POST, "/v1/providers", &json!({"id": "p", "kind": "openai_compatible", "base_url": base_url}))
        .await;
    release
}

async fn call(url: String, user: &str, tokens: u64) {
    let response = ask(&url, "p/m", user, json!({"user": user, "max_tokens": 9_000, "seed": tokens})).await;
    assert_eq!(response.status, 200, "{}", response.body);
}

/// The users whose alerts are firing.
async fn firing(scene: &Scene, node: usize) -> Vec<Value> {
    let alerts = scene.alerts_at(node).await;
    let firing = alerts["firing"].as_array().into_iter().flatten().filter(|alert| alert["rule"] == RULE);
    firing.map(|alert| alert["labels"]["user"].clone()).collect()
}

#[tokio::test]
async fn a_budget_alert_ignores_reservations_survives_a_crash_and_resolves_at_a_reset_or_raise() {
    let mut scene = Scene::of_three().await;
    let evaluator = scene.evaluator().await;
    let (other, urls) = (evaluator % 3 + 1, scene.cluster.urls());
    let budget = |rate: u64| json!({"unit": "tokens", "by": ["user"], "rate": rate, "per": "30d", "algorithm": "sliding_window", "max_loss": 0});
    scene.cluster.put_limit(other, "monthly", budget(10_000)).await;
    let release = provider(&urls[other - 1]).await;

    let long_call = tokio::spawn(call(urls[other - 1].clone(), "cy", 1));
    let is_reserved =
        async || scene.cluster.remaining(other, "monthly", "cy").await.as_u64().is_some_and(|left| left < 1_000);
    until("the long call has its reservation", SOON, is_reserved).await;
    tokio::join!(call(urls[evaluator - 1].clone(), "ann", 8_500), call(urls[evaluator - 1].clone(), "bob", 8_500));
    until("the spent budgets fire", SOON, async || firing(&scene, other).await == ["ann", "bob"]).await;
    let is_sent =
        async || !scene.told_of("slack", RULE).is_empty() && scene.alerts_at(other).await["waiting"] == json!([]);
    until("the notifications are delivered", SOON, is_sent).await;
    let text = scene.capture.seen_by("slack")[0].body.to_string();
    assert!(text.contains("monthly") && text.contains("85"), "{text}");

    // No surviving node has seen the calls of these users.
    scene.cluster.kill(evaluator);
    let is_reset = async || {
        scene.cluster.call(other, Method::DELETE, "/v1/buckets/monthly?user=ann", Value::Null).await.status < 300
    };
    until("a bucket is reset", SOON, is_reset).await;
    until("only its alert resolves", SOON, async || firing(&scene, other).await == ["bob"]).await;

    drop(release);
    long_call.await.expect("the call succeeds");
    until("its reservation is refunded", SOON, async || scene.cluster.remaining(other, "monthly", "cy").await == 9_999)
        .await;
    scene.cluster.put_limit(other, "monthly", budget(20_000)).await;
    let is_resolved = async || scene.told_of("slack", RULE).last().is_some_and(|told| told.status == "resolved");
    until("the raise resolves the other alert", SOON, is_resolved).await;
}

#[tokio::test]
async fn a_budget_that_denies_by_the_worst_case_notifies_before_most_of_it_is_spent() {
    let quick = json!({"rules": {"budget_exhausted": {"keep_firing_for": "0s"}}});
    let scene = Scene::at(places(3), |_| "127.0.0.1".to_owned(), quick).await;
    let other = scene.evaluator().await % 3 + 1;
    let url = scene.cluster.urls().remove(other - 1);
    let budget = |rate: u64| json!({"unit": "tokens", "by": ["user"], "rate": rate, "per": "30d", "algorithm": "sliding_window"});
    scene.cluster.put_limit(other, "monthly", budget(10_000)).await;
    let _release = provider(&url).await;

    call(url.clone(), "ann", 4_000).await;
    let is_sent = async || {
        assert_eq!(ask(&url, "p/m", "More", json!({"user": "ann", "max_tokens": 9_000})).await.status, 429);
        !scene.told_of("slack", "budget_exhausted").is_empty()
    };
    until("the cutoff is sent", SOON, is_sent).await;
    let text = &scene.capture.seen_by("slack")[0].text;
    assert!(text.contains("denying calls") && text.contains("user=ann"), "{text}");

    scene.cluster.put_limit(other, "monthly", budget(20_000)).await;
    let is_resolved = async || scene.told_of("slack", "budget_exhausted").iter().any(|told| told.status == "resolved");
    until("a raise resolves it", SOON, is_resolved).await;
}
