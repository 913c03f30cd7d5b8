//! Tests that calls reserve their worst case from budgets, and are charged what the provider bills.

use axum::response::Response;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde_json::{Value, json};
use tollgate_test_support::cluster::HEALED;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::llm::left;
use tollgate_test_support::wait::until;

use crate::scripted::{CHAT, Scripted, chat_events, completion, events, prompt, reply, status};

/// Produces as many tokens as `max_tokens` allows, or as many as `seed` requests.
fn verbose(_: &str, body: &Value) -> Response {
    let output = body["seed"].as_u64().or(body["max_tokens"].as_u64()).unwrap_or(1_000_000);
    if body["stream"] == true { events(chat_events(output)) } else { completion(output) }
}

#[tokio::test]
async fn parallel_long_calls_do_not_overspend_after_short_responses() {
    let node = Scripted::start(verbose).await;
    node.provider("p", json!({})).await;
    node.budget("tokens", 10_000).await;
    for _ in 0..10 {
        node.chat("m", json!({"max_tokens": 4_000, "seed": 5})).await.assert(200, "");
    }
    node.chat("m", json!({"max_tokens": 4_000, "n": 3})).await.assert(422, "`max_tokens` up to 33");

    node.responds.send_replace(false);
    let mut calls: FuturesUnordered<_> = (0..20).map(|_| node.chat("m", json!({"max_tokens": 4_000}))).collect();
    for _ in 0..18 {
        calls.next().await.expect("a call").assert(429, "worst case");
    }
    node.await_requests(12).await;
    let held = node.chat("m", json!({"max_tokens": 4_000})).await;
    assert_eq!((held.status, held.header("retry-after"), held.header("x-should-retry")), (429, "1", ""), "{held:?}");

    node.responds.send_replace(true);
    assert!(calls.all(async |call| call.status == 200).await);
    assert_eq!(node.remaining("tokens").await, 10_000 - 150 - 8_020);
    let spent = node.chat("m", json!({"max_tokens": 4_000})).await;
    assert_eq!((spent.status, spent.header("x-should-retry")), (429, "false"), "{spent:?}");
}

#[tokio::test]
async fn a_call_without_max_tokens_is_capped_to_what_is_left() {
    let node = Scripted::start(verbose).await;
    node.provider("p", json!({})).await;
    node.budget("tokens", 6_000).await;
    let uncapped = node.request(CHAT, &prompt("m", json!({}))).header("x-tollgate-cap-output", "false");
    reply(uncapped).await.assert(400, "set `max_tokens`");

    // This server ignores the newer field.
    node.chat("m", json!({"max_completion_tokens": 90})).await.assert(200, ":90");
    assert_eq!(node.chat("m", json!({})).await.header("x-tollgate-max-tokens"), "4096");
    let rest: u64 = node.chat("m", json!({})).await.header("x-tollgate-max-tokens").parse().expect("a cap");
    assert!(rest > 1_500, "{rest}");
    assert_eq!(node.remaining("tokens").await, 6_000 - 100 - 4_106 - 10 - rest);
    node.chat("m", json!({})).await.assert(429, "");
}

#[tokio::test]
async fn a_money_limit_uses_built_in_prices_rejects_unpriced_models_and_admits_free_ones() {
    let node = Scripted::start(verbose).await;
    node.provider("openai", json!({"kind": "openai"})).await;
    node.provider("local", json!({"models": {"free": {"name": "free", "input_price": 0, "output_price": 0}}})).await;
    node.budget("cost_micros", 1_000_000).await;
    node.chat("openai/mystery", json!({})).await.assert(400, "tollgate prices set openai mystery");

    let priced = node.chat("openai/gpt-4o", json!({"seed": 100})).await;
    assert_eq!(
        (priced.header("x-tollgate-cost"), priced.header("x-tollgate-budget-remaining")),
        ("0.001025", "0.998975")
    );
    assert_eq!(node.requests.lock()[0].1, prompt("gpt-4o", json!({"seed": 100})));

    node.budget("cost_micros", 1).await;
    node.chat("openai/gpt-4o", json!({})).await.assert(422, "capacity of $0.000001");
    node.chat("local/free", json!({})).await.assert(200, "");
}

#[tokio::test]
async fn a_rate_limit_keeps_estimating_beside_a_quota_and_its_denial_refunds_the_quota() {
    let node = Scripted::start(verbose).await;
    node.provider("openai", json!({"kind": "openai", "limits": {"tpm": 10_000}})).await;
    node.budget("tokens", 1_000_000).await;
    let admitted = node.chat("gpt-4o", json!({"seed": 5})).await;
    assert_eq!(
        ["limit", "remaining"].map(|part| admitted.header(&format!("x-ratelimit-{part}-tokens"))),
        ["10000", "9985"]
    );

    let ids = json!({"model": "text-embedding-3-small", "input": vec![vec![7; 4_000]; 10]});
    node.post("/openai/v1/embeddings", &ids).await.assert(422, "provider/openai/tpm");
    until("the quota is refunded", HEALED, async || node.remaining("tokens").await == 1_000_000 - 15).await;
}

#[tokio::test]
async fn a_long_prompt_is_tokenized_before_it_is_rejected() {
    let node = Scripted::start(verbose).await;
    node.provider("openai", json!({"kind": "openai"})).await;
    node.budget("tokens", 5_000).await;
    let long = |words| json!({"max_tokens": 50, "messages": [{"role": "user", "content": "word ".repeat(words)}]});
    node.chat("gpt-4o", long(4_000)).await.assert(200, "");
    node.chat("gpt-4o", long(5_000)).await.assert(422, "worst case");
}

#[tokio::test]
async fn an_abandoned_call_pays_its_true_usage() {
    let node = Scripted::start(verbose).await;
    node.provider("p", json!({})).await;
    node.budget("tokens", 100_000).await;
    let body = |stream: bool| prompt("m", json!({"stream": stream, "max_tokens": 9_000, "seed": 5_000}));
    for last in ["Hi", "finish_reason"] {
        let mut response = node.request(CHAT, &body(true)).send_checked().await.expect("a response");
        while !String::from_utf8_lossy(&response.chunk().await.expect("a stream").expect("an event")).contains(last) {}
    }

    node.responds.send_replace(false);
    tokio::select! {
        response = node.request(CHAT, &body(false)).send_checked() => panic!("{response:?}"),
        () = node.await_requests(3) => {}
    }
    assert!(node.remaining("tokens").await < 100_000 - 2 * 5_010 - 9_000);
    node.responds.send_replace(true);
    until("all three are settled", HEALED, async || node.remaining("tokens").await == 100_000 - 3 * 5_010).await;
}

#[tokio::test]
async fn an_unknown_outcome_pays_the_worst_case_and_a_rejection_pays_nothing() {
    let node = Scripted::start(|_, body| match body["model"].as_str() {
        Some("broken") => events(chat_events(0)[..1].to_vec()),
        _ => status(400, json!({"error": {"message": "bad request"}})),
    })
    .await;
    node.provider("p", json!({})).await;
    node.budget("output_tokens", 10_000).await;
    node.chat("other", json!({"max_tokens": 700})).await.assert(400, "bad request");
    node.chat("broken", json!({"max_tokens": 3_000, "stream": true})).await.assert(200, "closed the stream");
    until("both are settled", HEALED, async || node.remaining("output_tokens").await == 7_000).await;
}

#[tokio::test]
async fn anthropic_cache_reads_count_in_a_quota_but_not_in_itpm() {
    let node = Scripted::start(|_, _| {
        status(200, json!({"usage": {"input_tokens": 10, "cache_read_input_tokens": 9_000, "output_tokens": 5}}))
    })
    .await;
    node.provider("example", json!({"kind": "anthropic", "limits": {"itpm": 1_000}})).await;
    node.budget("input_tokens", 100_000).await;
    let response = node.post("/anthropic/v1/messages", &prompt("m", json!({"max_tokens": 5}))).await;
    assert_eq!(response.header("anthropic-ratelimit-input-tokens-remaining"), "990", "{response:?}");
    until("the call is settled", HEALED, async || node.remaining("input_tokens").await == 90_990).await;
    assert!(left(&node.url, "itpm").await > 900);
}

#[tokio::test]
async fn a_user_over_their_quota_is_denied_instead_of_queued() {
    let node = Scripted::start(verbose).await;
    node.provider("p", json!({})).await;
    let limit = json!({"by": ["user"], "rate": 1, "per": "5m", "algorithm": "sliding_window"});
    node.cluster.put_limit(1, "per-user", limit).await;
    let long = "x".repeat(300);
    for (user, status) in [("ann", 200), ("bob", 200), (&long, 200), ("ann", 429), (&long, 429)] {
        node.chat("m", json!({"user": user})).await.assert(status, "");
    }
}

#[tokio::test]
async fn a_failed_stream_pays_for_hidden_reasoning_but_not_for_an_acknowledgement() {
    let node = Scripted::start(|provider, _| {
        let first = match provider {
            "openai" => json!({"type": "response.output_item.added", "item": {"type": "reasoning"}}),
            _ => json!({"type": "message_start", "message": {"usage": {"input_tokens": 500, "output_tokens": 1}}}),
        };
        events(vec![first, json!({"type": "error", "error": {"type": "overloaded_error", "message": "busy"}})])
    })
    .await;
    node.provider("openai", json!({"kind": "openai"})).await;
    node.provider("anthropic", json!({"kind": "anthropic"})).await;
    node.budget("output_tokens", 10_000).await;
    let body = json!({"model": "openai/m", "input": "Hi", "stream": true, "max_output_tokens": 3_000});
    node.post("/openai/v1/responses", &body).await.assert(200, "busy");
    let body = prompt("anthropic/m", json!({"stream": true, "max_tokens": 500}));
    assert!(node.post("/anthropic/v1/messages", &body).await.text.contains("busy"));
    until("both are settled", HEALED, async || node.remaining("output_tokens").await == 7_000).await;
}

#[tokio::test]
async fn an_added_cap_shrinks_to_fit_the_context_window() {
    let node = Scripted::start(|_, body| match body["max_tokens"].as_u64() {
        Some(..1_500) => completion(5),
        _ => status(400, json!({"error": {"code": "context_length_exceeded", "message": "too long"}})),
    })
    .await;
    node.provider("p", json!({})).await;
    node.budget("tokens", 100_000).await;
    assert_eq!(node.chat("m", json!({})).await.header("x-tollgate-max-tokens"), "1024");
    node.chat("m", json!({"max_tokens": 2_000})).await.assert(400, "too long");
}

#[tokio::test]
async fn a_budget_that_another_node_holds_is_not_reported_as_spent() {
    let node = Scripted::with_nodes(3, verbose).await;
    node.provider("p", json!({})).await;
    node.budget("tokens", 5_000).await;
    node.responds.send_replace(false);
    let body = prompt("m", json!({"max_tokens": 4_000}));
    let holder = tokio::spawn(reply(client().post(format!("{}{CHAT}", node.other_urls[0])).body(body.to_string())));
    node.await_requests(1).await;
    until("the denial is temporary", HEALED, async || node.post(CHAT, &body).await.text.contains("calls in flight"))
        .await;
    node.responds.send_replace(true);
    holder.await.expect("a response").assert(200, "");
}

#[tokio::test]
async fn a_reservation_that_is_committing_is_not_reported_as_spend() {
    let Some(node) = Scripted::with_slow_commits(verbose).await else { return };
    node.provider("p", json!({})).await;
    node.budget("output_tokens", 5_000).await;
    node.chat("m", json!({"max_tokens": 1})).await.assert(200, "");

    node.responds.send_replace(false);
    let call = |user: u32| node.chat("m", json!({"max_tokens": 4_000, "user": user.to_string()}));
    let mut calls: FuturesUnordered<_> = (0..2).map(call).collect();
    let denied = calls.next().await.expect("two calls");
    denied.assert(429, "rate_limit_exceeded");
    assert_eq!(denied.header("retry-after"), "1");
    node.responds.send_replace(true);
    calls.next().await.expect("two calls").assert(200, "");
}
