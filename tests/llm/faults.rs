//! Tests failed LLM calls. Errors must use the client's API format, and unused units must be refunded.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;
use tollgate_test_support::http::{SendChecked, call, client};
use tollgate_test_support::llm::{ask, left, nodes, set};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

/// Tokens of a minute, and so of the whole test, but for those that come back meanwhile.
const TOKENS: u64 = 1_000_000;

#[tokio::test]
async fn whatever_goes_wrong_is_told_in_the_form_of_the_provider_and_gives_back_what_it_has_not_cost() {
    let provider = Provider::start(&[]);
    let (_cluster, urls) = nodes(1).await;
    let url = &urls[0];
    let example = provider.document("example", &json!({"limits": {"tpm": TOKENS}, "timeout_ms": 3_000}));
    set(url, Method::POST, "/v1/providers", &example).await;
    let away =
        json!({"id": "away", "kind": "openai_compatible", "base_url": "http://127.0.0.1:9/v1", "timeout_ms": 1_000});
    set(url, Method::POST, "/v1/providers", &away).await;
    set(url, Method::PUT, "/v1/routes/both", &json!({"providers": [{"id": "away"}, {"id": "example", "priority": 1}]}))
        .await;

    let hurried = provider.document("hurried", &json!({"timeout_ms": 1_000}));
    set(url, Method::POST, "/v1/providers", &hurried).await;
    let patient = json!({"providers": [{"id": "hurried"}, {"id": "example", "priority": 1}]});
    set(url, Method::PUT, "/v1/routes/patient", &patient).await;

    for (claim, model, text, status, expected) in [
        ("an answer", "example/m", "Hello", 200, "Every gate"),
        ("a provider that is away", "both/m", "Hello", 200, "Every gate"),
        ("a provider that hangs", "patient/m", "/slow 1 60000", 200, "Every gate"),
        ("two errors, and then an answer", "example/m", "/fail 2 500", 200, "Every gate"),
        ("a mistake of the client's", "example/m", "/status 400", 400, "simulated failure"),
        ("a page instead of JSON", "example/m", "/html", 502, "a response that is not JSON"),
        ("an error that looks like an answer", "example/m", "/error", 502, "returned an error"),
        ("no answer in time", "example/late", "/delay 60000", 504, "timed out"),
        ("nobody there", "away/m", "Hello", 502, "is unreachable"),
        (
            "a limit of the provider that lasts longer than the call may",
            "example/m",
            "/status 429 60",
            429,
            "simulated failure",
        ),
        ("a provider that has asked for a pause", "example/m", "Hello again", 429, "is rate limiting requests"),
    ] {
        let answer = ask(url, model, text, json!({})).await;
        assert_eq!(answer.status, status, "{claim}: {answer:?}");
        let told = if status == 200 {
            &answer.body["choices"][0]["message"]["content"]
        } else {
            &answer.body["error"]["message"]
        };
        assert!(told.as_str().is_some_and(|told| told.contains(expected)), "{claim}: {answer:?}");
    }

    // What was reserved is back but for what the answers have cost, which the provider tells.
    let counted = provider.counted().await;
    assert_eq!(counted.refused, 4, "two errors, a mistake and a limit");
    // Two answers were not read to their end, and count as estimated.
    let is_settled = async || left(url, "tpm").await + 4_000 > TOKENS;
    until("the rest is given back", Duration::from_secs(10), is_settled).await;
}

#[tokio::test]
async fn a_stream_that_breaks_off_ends_in_an_error_and_bodies_that_are_no_calls_are_told() {
    let provider = Provider::start(&[]);
    let (_cluster, urls) = nodes(1).await;
    let url = &urls[0];
    set(url, Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;

    let client = client();
    let stream = async |text: &str| {
        let body = json!({"model": "example", "stream": true, "messages": [{"role": "user", "content": text}]});
        let request = client.post(format!("{url}/openai/v1/chat/completions")).body(body.to_string());
        request.send_checked().await.expect("it answers").text().await.expect("it ends in order")
    };
    let whole = stream("Hello").await;
    assert!(whole.ends_with("data: [DONE]\n\n") && !whole.contains("usage"), "{whole}");
    let broken = stream("/pace 20\n/break 3").await;
    assert_eq!(broken.matches("data: ").count(), 4, "three events and an error: {broken}");
    assert!(broken.contains("the provider closed the stream before the response was complete"), "{broken}");

    let hurried = json!({"providers": [{"id": "example"}], "models": ["example"], "deadline_ms": 1_000});
    set(url, Method::PUT, "/v1/routes/example", &hurried).await;
    let late = stream("/pace 200\n/tokens 50").await;
    let events = late.matches("data: ").count();
    assert!((3..10).contains(&events) && late.contains("timed out before the response"), "{late}");

    for (path, body, status, expected) in [
        ("openai/v1/chat/completions", "hello", 400, "the body is not a JSON object"),
        ("openai/v1/chat/completions", "{}", 400, "`model` is missing"),
        (
            "openai/v1/chat/completions",
            r#"{"model": "example", "n": 1e400}"#,
            400,
            "`n` must be a non-negative integer",
        ),
        ("anthropic/v1/messages", r#"{"model": "m"}"#, 400, "support only the OpenAI API"),
        ("openai/v1/nothing", "{}", 404, "no such route: /openai/v1/nothing"),
    ] {
        let answer = call(&client, Method::POST, format!("{url}/{path}"), body).await.expect("it answers");
        let told = answer.body["error"]["message"].as_str().unwrap_or_default();
        assert!(answer.status == status && told.contains(expected), "{path} {body}: {answer:?}");
    }
}
