//! Tests batch messages whose provider reports a failure with status 200, or whose route chooses their model.

use axum::response::Response;
use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::llm::set;
use tollgate_test_support::wait::until;

use crate::batch_api_mock::price;
use crate::batch_api_setup::{GPT, Setup};
use crate::scripted::{Scripted, completion, status};
use crate::service::PATIENCE;

fn script(id: &str, _: &Value) -> Response {
    let usage = json!({"prompt_tokens": 10, "completion_tokens": 5});
    match id {
        "bad" => {
            status(200, json!({"choices": [{"message": {"content": "Hal"}, "finish_reason": "error"}], "usage": usage}))
        }
        "down" => status(503, json!({"error": {"message": "overloaded"}})),
        "picky" => status(400, json!({"error": {"message": "Request contains an invalid argument."}})),
        _ => completion(1),
    }
}

/// Runs one message, with two attempts, on a route to these providers. Returns the batch and its result.
async fn run_message(providers: [&str; 2]) -> (Scripted, Value, Value) {
    let node = Scripted::start(script).await;
    for id in providers {
        node.provider(id, json!({"prices": {"m": {"input": 1, "output": 1}}})).await;
    }
    run(&node.url, &format!("routes put r --provider {}/m --provider {}/m:1", providers[0], providers[1]), 0);
    set(&node.url, Method::POST, "/v1/queues", &json!({"name": "q", "model": "r", "attempts": 2})).await;
    let submitted = node.cluster.post(1, "/v1/queues/q/batches", json!({"messages": ["Hello"]})).await.body;
    let path = format!("/v1/batches/{}", submitted["id"].as_str().expect("an ID"));

    let batch = async || node.cluster.get(1, &path).await.body;
    until("the batch has ended", PATIENCE, async || batch().await["status"] == "completed").await;
    let (batch, result) =
        (batch().await, node.cluster.get(1, &format!("{path}/results")).await.body["results"][0].take());
    (node, batch, result)
}

#[tokio::test]
async fn a_failure_with_status_200_is_charged_and_is_no_success() {
    for (fallback, succeeded, attempts, cost) in [("down", 0, 2, 2 * 15), ("good", 1, 1, 15 + 11)] {
        let (node, batch, result) = run_message(["bad", fallback]).await;
        let reported = node.cluster.get(1, "/v1/spend").await.body["total"]["cost_micros"].take();
        assert_eq!(
            json!([batch["succeeded"], result["attempts"], reported, batch["cost_micros"]]),
            json!([succeeded, attempts, cost, cost]),
            "{result}"
        );
    }
}

#[tokio::test]
async fn a_fallback_that_rejects_a_message_does_not_end_its_retries() {
    let (_node, _, result) = run_message(["down", "picky"]).await;
    assert!(result["attempts"] == 2 && result.to_string().contains("overloaded"), "{result}");
}

#[tokio::test]
async fn a_failure_with_status_200_in_a_provider_batch_is_retried_and_charged() {
    let setup = Setup::start(1, GPT, 60).await;
    let id = setup.submit(&["fine", "broken"], json!({})).await;
    let batch = setup.until_batch(&id, "status", "completed").await;
    assert_eq!(json!([batch["succeeded"], setup.sizes(), batch["cost_micros"]]), json!([2, [2, 1], 3 * price(GPT)]));
    setup.assert_charged(3).await;
}

#[tokio::test]
async fn a_provider_batch_behind_a_route_is_adapted_and_charged_to_the_budgets_of_both_names() {
    let setup = Setup::start(1, GPT, 60).await;
    setup.run(&format!("routes put cheap --provider p/{GPT}"));
    setup.run("queues update mail --model cheap");
    for model in [GPT, "cheap"] {
        let limit = json!({"match": {"model": model}, "unit": "cost_micros", "rate": 10_000, "per": "1d", "algorithm": "sliding_window"});
        setup.cluster.put_limit(1, model, limit).await;
    }
    let id = setup.submit(&["fine"; 2], json!({"parameters": {"temperature": 0.5}})).await;
    setup.until_batch(&id, "status", "completed").await;

    assert_eq!(setup.account.lock().batches[0].requests[0].1["temperature"], Value::Null);
    for model in [GPT, "cheap"] {
        assert_eq!(setup.get(&format!("/v1/buckets/{model}")).await["remaining"], 10_000 - 2 * price(GPT), "{model}");
    }
}
