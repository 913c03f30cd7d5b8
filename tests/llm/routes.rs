//! Tests fallback routing, with providers and routes from the node configuration.

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use reqwest::Method;
use serde_json::json;
use tollgate_test_support::http::{call, client};
use tollgate_test_support::llm::{ask, left, nodes_with};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

/// Enough calls for what they usually take to be known, and for one of them to be made twice.
const CALLS: usize = 40;

/// Tokens a minute.
const TOKENS: u64 = 600;

#[tokio::test]
async fn a_route_of_the_configuration_finds_another_way_to_an_answer() {
    let provider = Provider::start(&["--key", "sk-configured"]);
    let limited = json!({"api_key": "sk-configured", "limits": {"tpm": TOKENS}, "models": {"m": {"name": "m"}}});
    let free = provider.document("free", &json!({"api_key": "sk-configured"}));
    let sized = json!({"api_key": "sk-configured", "limits": {"tpm": 5_000}, "models": {"m": {"name": "m"}}});
    let providers = [free, provider.document("example", &limited), provider.document("sized", &sized)];
    let providers = json!(providers).to_string();
    let models = json!(["example-small", "example-large"]);
    let chat = json!({"name": "chat", "providers": [{"id": "free"}], "models": models, "larger_model": "example-large",
                      "hedge": true});
    let routes = json!([chat]).to_string();
    let variables = [("TOLLGATE_PROVIDERS", providers.as_str()), ("TOLLGATE_ROUTES", routes.as_str())];
    let (_cluster, urls) = nodes_with(3, &variables).await;
    let routes = async || call(&client(), Method::GET, format!("{}/v1/routes/chat", urls[0]), "").await;
    until("the route is there", Duration::from_secs(10), async || routes().await.is_ok_and(|told| told.status == 200))
        .await;

    let steady = json!({"temperature": 0});
    let too_long = ask(&urls[0], "chat/example-small", "/needs example-large", steady.clone()).await;
    assert_eq!(too_long.status, 200, "{too_long:?}");
    let never = ask(&urls[0], "chat/example-small", "/needs another", steady.clone()).await;
    assert!(never.status == 400 && never.body.to_string().contains("maximum context length"), "{never:?}");

    let questions =
        (0..CALLS).map(async |number| ask(&urls[0], "chat", &format!("Question {number}"), steady.clone()).await);
    assert!(join_all(questions).await.iter().all(|answer| answer.status == 200));
    let hedged = ask(&urls[0], "chat", "/slow 1 3600000", steady).await;
    assert_eq!(hedged.status, 200, "the second call answers: {hedged:?}");

    // Somebody else uses the account, as the provider says. What the call has reserved for nothing does not come back to that.
    assert_eq!(ask(&urls[1], "example/m", "/left 5", json!({"max_tokens": 200})).await.status, 200);
    until("the limit is lowered", Duration::from_secs(5), async || left(&urls[2], "tpm").await < TOKENS / 6).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(left(&urls[2], "tpm").await < TOKENS / 6, "{}", left(&urls[2], "tpm").await);

    // What the provider says of its limit holds for as long as it says so, and never more than is configured.
    let size = async || {
        let bucket = call(&client(), Method::GET, format!("{}/v1/buckets/provider%2Fsized%2Ftpm", urls[2]), "").await;
        bucket.ok().and_then(|bucket| bucket.body["limit"].as_u64())
    };
    let calls = Cell::new(0);
    for (told, expected) in [(1_000, 1_000), (2_000, 2_000), (1_000_000, 5_000)] {
        // What an answer says while that of another is being done is left to the next.
        let is_heeded = async || {
            calls.set(calls.get() + 1);
            let text = format!("/holds {told}\nCall {}", calls.get());
            let answer = ask(&urls[0], "sized/m", &text, json!({"max_tokens": 10})).await;
            assert_eq!(answer.status, 200, "{answer:?}");
            size().await == Some(expected)
        };
        until("the limit is as the provider says", Duration::from_secs(5), is_heeded).await;
    }
}
