//! Checks provider limits against the usage that the provider itself counts.

use std::time::Duration;

use futures::future::join_all;
use reqwest::Method;
use serde_json::json;
use tokio::time::Instant;
use tollgate_test_support::http::{SendChecked, call, client};
use tollgate_test_support::llm::{ask, left, nodes, set};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

/// Tokens a minute, and at once.
const TOKENS: u64 = 6_000;

/// Calls at once at each node, two of three with a stream as their answer.
const CALLS: usize = 100;

#[tokio::test]
async fn a_provider_is_never_sent_more_tokens_than_its_limit_whichever_node_is_asked() {
    let provider = Provider::start(&[]);
    let (_cluster, urls) = nodes(3).await;
    let limits = json!({"limits": {"tpm": TOKENS}});
    set(&urls[0], Method::POST, "/v1/providers", &provider.document("example", &limits)).await;
    let route = json!({"providers": [{"id": "example"}], "on_limit": "fail"});
    set(&urls[0], Method::PUT, "/v1/routes/chat", &route).await;

    let started = Instant::now();
    let text = |node: usize, call: usize| format!("/tokens 100\nCall {call} at node {node}");
    let asked = urls.iter().enumerate().flat_map(|(node, url)| {
        (0..CALLS).map(move |call| async move {
            let more = json!({"max_tokens": 100, "stream": call % 3 > 0});
            ask(url, "chat/m", &text(node, call), more).await
        })
    });
    let answers = join_all(asked).await;
    let answered = answers.iter().filter(|answer| answer.status == 200).count() as u64;
    let denied: Vec<_> = answers.iter().filter(|answer| answer.status != 200).collect();
    let counted = provider.counted().await;
    let most = TOKENS + TOKENS * started.elapsed().as_secs().div_ceil(60);
    assert!(counted.tokens <= most, "{counted:?}, and {most} would have been right");
    assert_eq!(counted.answered, answered);
    assert!(answered >= 30, "{answered} calls were let through, of 50 or so that fit");
    for answer in &denied {
        let told = answer.body["error"]["message"].as_str().unwrap_or_default();
        assert!(answer.status == 429 && told.contains("provider/example/tpm"), "{answer:?}");
    }
    assert!(!denied.is_empty());
}

#[tokio::test]
async fn what_a_provider_counts_is_charged_whatever_the_client_has_asked_for() {
    let provider = Provider::start(&[]);
    let (_cluster, urls) = nodes(1).await;
    let url = &urls[0];
    let limits = json!({"kind": "anthropic", "base_url": provider.url, "limits": {"tpm": 1_000}});
    set(url, Method::POST, "/v1/providers", &provider.document("example", &limits)).await;
    let route = json!({"providers": [{"id": "example"}], "on_limit": "fail"});
    set(url, Method::PUT, "/v1/routes/chat", &route).await;

    // Five thousand tokens each, of which the client announces none; and more than can be charged at once.
    // Anthropic's limit is a token bucket, so the wait shows the debt.
    for (usage, minutes) in [(5_000, 9), (1_000_000, 10)] {
        let text = format!("/usage {usage}");
        assert_eq!(ask(url, "chat/m", &text, json!({"max_tokens": 0})).await.status, 200);
        until("it is charged", Duration::from_secs(5), async || left(url, "tpm").await == 0).await;
        let denied = ask(url, "chat/m", "Hello", json!({})).await;
        let told = denied.body["error"]["message"].as_str().unwrap_or_default();
        let wait_ms = told.split_whitespace().rev().nth(1).and_then(|figure| figure.parse::<u64>().ok());
        assert!(denied.status == 429 && wait_ms.is_some_and(|wait_ms| wait_ms > minutes * 55_000), "{denied:?}");
        let reset = call(&client(), Method::DELETE, format!("{url}/v1/buckets/provider%2Fexample%2Ftpm"), "").await;
        assert!(reset.is_ok_and(|reset| reset.status < 300));
    }
}

#[tokio::test]
async fn permits_come_back_when_clients_leave_and_when_the_node_stops_or_dies() {
    let provider = Provider::start(&[]);
    let (mut cluster, urls) = nodes(1).await;
    let url = urls[0].clone();
    let limits = json!({"limits": {"concurrency": 2}, "timeout_ms": 10_000});
    set(&url, Method::POST, "/v1/providers", &provider.document("example", &limits)).await;
    let begin = async |text: &str| {
        let body = json!({"model": "m", "stream": true, "messages": [{"role": "user", "content": text}]});
        let request = client().post(format!("{url}/openai/v1/chat/completions")).body(body.to_string());
        request.send_checked().await.expect("it answers")
    };

    // The next event of either comes in a minute.
    let taken = async |permits: u64| left(&url, "concurrency").await == 2 - permits;
    let leaving = begin("/pace 60000\n/delay 0").await;
    until("the permit is taken", Duration::from_secs(5), async || taken(1).await).await;
    drop(leaving);
    until("the client's leave is noticed", Duration::from_secs(5), async || taken(0).await).await;

    let _staying = begin("/pace 60000").await;
    until("the permit is taken", Duration::from_secs(5), async || taken(1).await).await;
    cluster.stop(1, Duration::from_secs(20)).await;
    cluster.start(1);
    cluster.ready().await;
    assert!(taken(0).await, "{}", left(&url, "concurrency").await);

    // A node that is killed settles nothing. Its permit is given to nobody else before its time is over, and then it is.
    let _cut_off = begin("/pace 60000").await;
    until("the permit is taken", Duration::from_secs(5), async || taken(1).await).await;
    cluster.kill(1);
    cluster.start(1);
    cluster.ready().await;
    assert!(taken(1).await, "{}", left(&url, "concurrency").await);
    until("the permit has expired", Duration::from_secs(30), async || taken(0).await).await;
}

#[tokio::test]
async fn a_call_that_outlives_its_permit_keeps_it_and_is_settled() {
    let provider = Provider::start(&[]);
    let (cluster, urls) = nodes(1).await;
    set(&urls[0], Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;
    cluster.put_limit(1, "slot", json!({"algorithm": "concurrency", "burst_limit": 1, "ttl": "2s"})).await;
    cluster
        .put_limit(1, "budget", json!({"unit": "tokens", "rate": 100_000, "per": "30d", "algorithm": "sliding_window"}))
        .await;
    let remaining = async |limit: &str| cluster.get(1, &format!("/v1/buckets/{limit}")).await.body["remaining"].clone();

    let after_the_ttl = async {
        until("the permit is taken", Duration::from_secs(10), async || remaining("slot").await == 0).await;
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        remaining("slot").await
    };
    let (response, free) = tokio::join!(ask(&urls[0], "m", "/delay 5000\n/usage 5000", json!({})), after_the_ttl);
    assert_eq!((response.status, free), (200, json!(0)), "{response:?}");
    let tokens = |kind: &str| response.body["usage"][kind].as_u64().expect("a number");
    let used = tokens("prompt_tokens") + tokens("completion_tokens");
    until("the call is settled", Duration::from_secs(10), async || remaining("budget").await == 100_000 - used).await;
}

#[tokio::test]
async fn a_permit_is_free_when_its_response_ends() {
    let (provider, client) = (Provider::start(&[]), client());
    let (cluster, urls) = nodes(1).await;
    let url = &urls[0];
    set(url, Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;
    set(url, Method::PUT, "/v1/routes/strict", &json!({"providers": [{"id": "example"}], "on_limit": "fail"})).await;
    cluster.put_limit(1, "slot", json!({"algorithm": "concurrency", "burst_limit": 1, "ttl": "1m"})).await;

    let mut hits = 0;
    for (stream, temperature) in [(false, 1), (true, 1), (false, 0)].repeat(15) {
        let messages = json!([{"role": "user", "content": "Hello"}]);
        let body = json!({"model": "strict/m", "stream": stream, "temperature": temperature, "messages": messages});
        let request = client.post(format!("{url}/openai/v1/chat/completions")).body(body.to_string());
        let response = request.send_checked().await.expect("the node responds");
        hits += usize::from(response.headers().get("x-tollgate-cache").is_some_and(|value| value == "hit"));
        let (status, text) = (response.status(), response.text().await.expect("the response ends"));
        assert_eq!(status, 200, "{text}");
    }
    assert!(hits > 0, "no response came from the cache");
}
