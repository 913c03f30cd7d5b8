//! Tests the messages of calls that do not fit in a budget.

use serde_json::{Value, json};
use tollgate_test_support::binary::run;

use crate::scripted::{CHAT, Scripted, completion, prompt, status};

const MESSAGES: &str = "/anthropic/v1/messages";

#[tokio::test]
async fn errors_state_dollars_and_quote_only_the_callers_own_cap() {
    let node = Scripted::start(|_, _| completion(4_995)).await;
    node.provider("p", json!({"models": {"m": {"name": "m", "input_price": 0, "output_price": 100}}})).await;
    node.budget("cost_micros", 500_000).await;
    node.chat("m", json!({"max_tokens": 6_000})).await.assert(422, "exceeds the capacity of $0.50");
    node.chat("m", json!({"max_tokens": 4_995})).await.assert(200, "");

    node.chat("m", json!({"max_tokens": 700})).await.assert(429, "700 output tokens");
    node.chat("m", json!({})).await.assert(429, "leaves too little for a response");
}

/// Sends a call in each format, and returns the status and the kind of each error.
async fn errors(node: &Scripted, expected_text: &str) -> [String; 2] {
    let body = prompt("claude-haiku-4-5", json!({"max_tokens": 9}));
    [node.post(CHAT, &body).await, node.post(MESSAGES, &body).await].map(|reply| {
        assert!(reply.text.contains(expected_text) && !reply.header("retry-after").is_empty(), "{reply:?}");
        let error = reply.text.parse::<Value>().unwrap()["error"].take();
        format!("{} {}", reply.status, error["code"].as_str().or(error["type"].as_str()).unwrap())
    })
}

#[tokio::test]
async fn a_spent_budget_or_quota_stops_an_agent_and_a_rate_limit_does_not() {
    let node = Scripted::start(|_, _| completion(1)).await;
    node.provider("p", json!({"kind": "anthropic"})).await;
    let (stopping, passing) =
        (["429 insufficient_quota", "402 billing_error"], ["429 rate_limit_exceeded", "429 rate_limit_error"]);
    for (unit, rate, per, text, expected) in [
        ("cost_micros", 5_000_000, "7h", " UTC. The budget spent has $0.00 of $5.00 left", stopping),
        ("tokens", 1_000, "30d", ", at 20", stopping),
        ("requests", 1, "7h", ", at 20", stopping),
        ("requests", 1, "1m", "retry in ", passing),
    ] {
        let limit = json!({"unit": unit, "rate": rate, "per": per, "algorithm": "sliding_window"});
        node.cluster.put_limit(1, "spent", limit).await;
        run(&node.url, &format!("buckets set spent {rate}"), 0);
        assert_eq!(errors(&node, text).await, expected, "{rate} {unit} in {per}");
        run(&node.url, "limits delete spent", 0);
    }
}

#[tokio::test]
async fn a_budget_of_zero_stops_an_agent_although_a_call_is_in_flight() {
    let node = Scripted::start(|_, _| completion(1)).await;
    node.provider("p", json!({})).await;
    node.budget("tokens", 100_000).await;
    node.responds.send_replace(false);

    let denied = async {
        node.await_requests(1).await;
        node.budget("tokens", 0).await;
        let reply = node.chat("m", json!({"max_tokens": 9})).await;
        node.responds.send_replace(true);
        reply
    };
    let (_, denied) = tokio::join!(node.chat("m", json!({"max_tokens": 9_000})), denied);
    denied.assert(429, "insufficient_quota");
}

#[tokio::test]
async fn the_sessions_of_claude_code_share_a_users_budget() {
    let usage =
        |_: &str, _: &Value| status(200, json!({"content": [], "usage": {"input_tokens": 1, "output_tokens": 900}}));
    let node = Scripted::start(usage).await;
    node.provider("p", json!({"kind": "anthropic"})).await;
    let limit =
        json!({"unit": "output_tokens", "rate": 1_000, "per": "30d", "algorithm": "sliding_window", "by": ["user"]});
    node.cluster.put_limit(1, "per-user", limit).await;
    let current = |device, session| json!({"device_id": device, "account_uuid": "", "session_id": session}).to_string();
    for (user, expected) in [
        (current("d1", "s1"), 200),
        (current("d1", "s2"), 402),
        ("user_d1_account__session_s3".to_owned(), 402),
        (current("d2", "s1"), 200),
    ] {
        let body = prompt("claude-haiku-4-5", json!({"max_tokens": 900, "metadata": {"user_id": user}}));
        node.post(MESSAGES, &body).await.assert(expected, "");
    }
}
