//! Tests LLM call statistics and records, which must not contain prompts.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, places};
use tollgate_test_support::http::{SendChecked, call, client};
use tollgate_test_support::llm::{ask, set};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

#[tokio::test]
async fn calls_are_counted_with_their_cost_and_what_was_saved_and_no_question_is_kept() {
    let provider = Provider::start(&[]);
    let data = tempfile::tempdir().expect("a folder can be made");
    let mut place = places(1).remove(0);
    place.data = Some(data.path().join("data"));
    let url = format!("http://{}", place.http);
    let _cluster = Cluster::of(&[place]).await;
    let prices = json!({"models": {"m": {"name": "own", "input_price": 1_000_000.0, "output_price": 0.0}}});
    set(&url, Method::POST, "/v1/providers", &provider.document("example", &prices)).await;

    // 10 tokens by the provider's count, a dollar each: two calls, and one whose answer was kept.
    let question = "A question of forty bytes with a canary.";
    for (text, more) in
        [(question, json!({"temperature": 0})), (question, json!({"temperature": 0})), ("/status 400", json!({}))]
    {
        ask(&url, "m", text, more).await;
    }
    let stats =
        async || call(&client(), Method::GET, format!("{url}/v1/llm/stats"), "").await.expect("it answers").body;
    until("all are counted", Duration::from_secs(5), async || stats().await["models"][0]["calls"] == 3).await;
    let told = stats().await;
    let model = &told["models"][0];
    let expected = json!({"provider": 2, "cache": 1});
    assert_eq!(model["sources"], expected, "{told}");
    assert_eq!((&model["errors"], &model["tokens_saved"]), (&json!({"invalid": 1}), &json!(22)), "{told}");
    assert_eq!(model["cost_micros"], 10_000_000, "{told}");

    let metrics = client()
        .get(format!("{url}/metrics"))
        .send_checked()
        .await
        .expect("it answers")
        .text()
        .await
        .expect("it is text");
    let line = r#"tollgate_llm_calls_total{provider="example",model="m",outcome="answered"} 1"#;
    assert!(metrics.contains(line), "{metrics}");

    let folder = data.path().join("data/llm-calls");
    let records = || {
        let files = std::fs::read_dir(&folder).into_iter().flatten().flatten();
        files.map(|file| std::fs::read_to_string(file.path()).expect("it is text")).collect::<String>()
    };
    until("all are written", Duration::from_secs(5), async || records().lines().count() == 3).await;
    assert!(!records().contains("canary"), "{}", records());
    let first: Value = serde_json::from_str(records().lines().next().expect("there is one")).expect("it is JSON");
    assert_eq!((&first["provider"], &first["input_tokens"]), (&json!("example"), &json!(10)), "{first}");
    let cleaned = call(&client(), Method::POST, format!("{url}/v1/llm/cleanup"), "").await.expect("it answers");
    assert_eq!(cleaned.body, json!({"removed": 0}));
}
