//! Tests that the worst cases of a batch leave a budget useful, for live calls and for the batch itself.

use serde_json::{Value, json};
use tollgate_test_support::http::client;
use tollgate_test_support::wait::until;

use crate::batch_api_setup::{BUDGET, Setup};
use crate::scripted::{Reply, Scripted, completion, prompt, reply};
use crate::service::PATIENCE;

const SONNET: &str = "claude-sonnet-4-6";

async fn live_call(setup: &Setup) -> Reply {
    let request = client().post(format!("{}/anthropic/v1/messages", setup.url)).header("x-api-key", &setup.key);
    reply(request.json(&prompt(SONNET, json!({"max_tokens": 32_000})))).await
}

async fn rounds(setup: &Setup, messages: usize, mut batch: Value) -> Value {
    batch["messages"] = json!(vec!["Hello"; messages]);
    let request =
        client().post(format!("{}/v1/queues/mail/batches/estimate", setup.url)).header("x-api-key", &setup.key);
    reply(request.json(&batch)).await.text.parse::<Value>().unwrap()["batch_api_rounds"].take()
}

#[tokio::test]
async fn a_provider_batch_leaves_room_for_live_calls_and_a_denial_names_what_it_holds() {
    let setup = Setup::start(3, SONNET, 60).await;
    setup.account.lock().is_slow = true;
    let settings = json!({"parameters": {"max_tokens": 4_000}});
    assert_eq!(rounds(&setup, 500, settings.clone()).await, 2);
    let id = setup.submit(&["fine"; 500], settings).await;
    setup.until_submitted(1).await;
    until("refunds are settled", PATIENCE, async || (BUDGET / 4..=BUDGET * 3 / 5).contains(&setup.used().await)).await;
    live_call(&setup).await.assert(200, "");

    setup.run("keys update k --budget $5/month");
    let denied = live_call(&setup).await;
    denied.assert(402, "provider batches hold part of the budget");
    assert!(denied.header("retry-after").parse::<u64>().unwrap() <= 86_400, "{denied:?}");

    setup.run("keys update k --budget $20/month");
    setup.account.lock().is_slow = false;
    assert_eq!(setup.until_batch(&id, "status", "completed").await["succeeded"], 500);
}

async fn check_uncapped(mut settings: Value, expected_rounds: usize) {
    let setup = Setup::start(1, "gpt-5.4", 60).await;
    settings["parameters"] = json!({"max_tokens": null});
    assert_eq!(rounds(&setup, 200, settings.clone()).await, expected_rounds);

    // A slow machine may split a round into several provider batches.
    setup.account.lock().is_slow = true;
    let id = setup.submit(&["fine"; 200], settings).await;
    let is_submitted = async || setup.sizes().iter().sum::<usize>() >= 200 / expected_rounds;
    until("the first round is submitted", PATIENCE, is_submitted).await;
    setup.account.lock().is_slow = false;
    assert_eq!(setup.until_batch(&id, "status", "completed").await["succeeded"], 200);
    setup.assert_charged(200).await;

    let account = setup.account.lock();
    let mut requests = account.batches.iter().flat_map(|batch| &batch.requests);
    assert!(requests.all(|(_, body)| body["max_completion_tokens"].as_u64() >= Some(4_096)));
}

#[tokio::test]
async fn messages_without_a_cap_share_a_maximum_cost_or_a_budget_in_few_rounds() {
    tokio::join!(check_uncapped(json!({"max_cost_micros": 5_000_000}), 2), check_uncapped(json!({}), 1));
}

#[tokio::test]
async fn a_dry_run_says_how_many_rounds_a_batch_takes() {
    let (setup, folder) = (Setup::start(1, "gpt-5.4", 60).await, tempfile::tempdir().unwrap());
    let file = folder.path().join("prompts.jsonl");
    std::fs::write(&file, "\"Hello\"\n".repeat(200)).unwrap();
    let line = format!("batches submit {} --queue mail --dry-run --max-cost 5 --max-tokens 128000", file.display());
    assert!(setup.run(&line).contains("rounds: 40, of up to a day each"));
    assert!(setup.run(&line.replace("--max-cost 5", "--max-cost 0.5")).contains("rounds: unknown"));

    let estimate =
        json!({"messages": vec!["Hello"; 200], "parameters": {"max_tokens": null}, "max_cost_micros": 5_000_000});
    let notes = setup.cluster.post(1, "/v1/queues/mail/batches/estimate", estimate).await.body["notes"].to_string();
    assert!(notes.contains("capped to save rounds, at 4096"), "{notes}");
}

#[tokio::test]
async fn a_batch_of_direct_calls_leaves_room_for_live_calls() {
    let node = Scripted::start(|_, _| completion(1)).await;
    node.provider("p", json!({})).await;
    node.budget("output_tokens", 4_000).await;
    node.responds.send_replace(false);
    tollgate_test_support::binary::run(&node.url, "queues create mail --model m --max-tokens 1000", 0);
    let batch = node.cluster.post(1, "/v1/queues/mail/batches", json!({"messages": vec!["Hello"; 8]})).await.body;
    let path = format!("/v1/batches/{}", batch["id"].as_str().unwrap());
    let has = async |field: &str, text: &str| node.cluster.get(1, &path).await.body[field].to_string().contains(text);
    until("a message waits", PATIENCE, async || has("waiting_reason", "kept for live calls").await).await;
    until("half is free", PATIENCE, async || node.remaining("output_tokens").await == 2_000).await;
    assert!(node.requests.lock().len() <= 2);

    node.responds.send_replace(true);
    until("the batch completes", PATIENCE, async || has("succeeded", "8").await).await;
}

#[tokio::test]
async fn a_message_that_is_denied_while_another_reservation_commits_is_retried_soon() {
    let Some(node) = Scripted::with_slow_commits(|_, _| completion(1)).await else { return };
    node.provider("p", json!({})).await;
    node.budget("output_tokens", 4_000).await;
    node.chat("m", json!({"max_tokens": 1})).await.assert(200, "");

    tollgate_test_support::binary::run(&node.url, "queues create mail --model m --max-tokens 3000", 0);
    let batch = node.cluster.post(1, "/v1/queues/mail/batches", json!({"messages": ["Hello", "Goodbye"]})).await.body;
    let path = format!("/v1/batches/{}", batch["id"].as_str().unwrap());
    until("the batch completes", PATIENCE, async || node.cluster.get(1, &path).await.body["succeeded"] == 2).await;
}

#[tokio::test]
async fn only_a_cap_that_was_added_fails_a_message_of_a_provider_batch() {
    let setup = Setup::start(1, "gpt-5.4", 60).await;
    for (max_tokens, expected) in [(json!(null), json!("capped")), (json!(100), json!(null))] {
        let batch = json!({"parameters": {"max_tokens": max_tokens}, "max_cost_micros": 1_000_000});
        let id = setup.submit(&["endless"], batch).await;
        setup.until_batch(&id, "status", "completed").await;
        assert_eq!(setup.results(&id).await[0]["error_class"], expected);
    }
    setup.assert_charged(2).await;
}
