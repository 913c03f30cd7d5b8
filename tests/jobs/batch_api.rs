//! Tests queues that run their messages through a provider's batch API.

use reqwest::Method;
use serde_json::json;
use tollgate_test_support::capture::Capture;
use tollgate_test_support::llm::set;
use tollgate_test_support::wait::until;

use crate::batch_api_mock::{Fault, IMAGE_TOKENS, price};
use crate::batch_api_setup::{BUDGET, CLAUDE, GPT, Setup, prompt};
use crate::service::PATIENCE;

async fn check_two_crashes(model: &'static str, messages: usize) {
    let mut setup = Setup::start(3, model, 60).await;
    setup.account.lock().faults.push_back(Fault::LosesResponse);
    setup.account.lock().is_slow = true;
    let id = setup.submit(&vec!["fine"; messages], json!({})).await;

    // The provider has the batch, and no node knows its ID. A slow machine may have split it.
    let is_submitted = async || setup.sizes().iter().sum::<usize>() == messages;
    until("the provider has every message", 2 * PATIENCE, is_submitted).await;
    setup.crash().await;

    // The first download has been charged, and no result is stored.
    {
        let mut account = setup.account.lock();
        (account.is_slow, account.hanging_download) = (false, if model == GPT { 2 } else { 3 });
    }
    let is_collecting = async || {
        let account = setup.account.lock();
        account.downloads >= account.hanging_download
    };
    until("the results are read again", 2 * PATIENCE, is_collecting).await;
    setup.crash().await;

    let batch = setup.until_batch(&id, "status", "completed").await;
    assert_eq!(batch["cost_micros"], messages as u64 * price(model), "{batch}");
    assert_eq!(setup.sizes().iter().sum::<usize>(), messages);
    setup.assert_charged(messages as u64).await;
    let results = setup.results(&id).await;
    assert_eq!(results.len(), messages);
    for (index, result) in results.iter().enumerate() {
        assert_eq!(
            (&result["result"], &result["attempts"]),
            (&json!(format!("re: {}", prompt("fine", index))), &json!(1))
        );
    }
}

#[tokio::test]
async fn a_batch_is_paid_once_through_two_crashes() {
    check_two_crashes(GPT, 300).await;
    check_two_crashes(CLAUDE, 300).await;
}

#[tokio::test]
async fn ten_thousand_messages_are_paid_once_at_openai_through_two_crashes() {
    check_two_crashes(GPT, 10_000).await;
}

#[tokio::test]
async fn ten_thousand_messages_are_paid_once_at_anthropic_through_two_crashes() {
    check_two_crashes(CLAUDE, 10_000).await;
}

async fn check_retries(model: &'static str) {
    let (setup, capture) = (Setup::start(1, model, 60).await, Capture::start().await);
    let webhook = json!({"webhook": {"url": format!("http://127.0.0.1:{}/n1/hook", capture.port)}});
    let id = setup.submit(&["fine", "expired", "poison", "overloaded", "invalid"], webhook).await;
    until("the webhook arrives", PATIENCE, async || !capture.seen_by("hook").is_empty()).await;
    setup.assert_charged(3).await;

    let results = setup.results(&id).await;
    let ends: Vec<_> = results
        .iter()
        .map(|result| format!("{} {}", result["status"].as_str().expect("text"), result["attempts"]))
        .collect();
    assert_eq!(ends, ["succeeded 1", "succeeded 2", "failed 1", "succeeded 2", "failed 1"], "{results:?}");
    assert!(
        results[2].to_string().contains("poisoned") && results[4].to_string().contains("bad prompt"),
        "{results:?}"
    );

    // The key's headers reach the provider, except the one that would select an account.
    for batch in &setup.account.lock().batches {
        assert_eq!(batch.headers["anthropic-user-profile-id"], "u1");
        assert!(!batch.headers.contains_key("anthropic-workspace-id"));
    }
}

#[tokio::test]
async fn failed_and_expired_messages_are_retried_and_an_invalid_one_holds_up_no_other() {
    tokio::join!(check_retries(GPT), check_retries(CLAUDE));
}

async fn check_cancellation(model: &'static str) {
    let setup = Setup::start(1, model, 60).await;
    setup.account.lock().is_slow = true;
    let id = setup.submit(&["fine"; 3], json!({})).await;
    setup.until_batch(&id, "waiting_reason", "the provider's batch batch_0").await;

    // The reservations are neither spend nor the remains of a crash.
    let reserved = setup.used().await;
    setup.run("buckets reconcile key.k.month");
    assert!(reserved > 3 * price(model) && setup.used().await == reserved, "{reserved}");

    setup.run(&format!("batches cancel {id}"));
    let batch = setup.until_batch(&id, "status", "cancelled").await;
    assert_eq!((&batch["succeeded"], &batch["cancelled"]), (&json!(1), &json!(2)), "{batch}");
    setup.assert_charged(1).await;

    setup.account.lock().is_slow = false;
    setup.run(&format!("batches resume {id}"));
    setup.until_batch(&id, "status", "completed").await;
    setup.assert_charged(3).await;
}

#[tokio::test]
async fn a_cancelled_batch_keeps_what_it_paid_for_and_can_be_resumed() {
    tokio::join!(check_cancellation(GPT), check_cancellation(CLAUDE));
}

#[tokio::test]
async fn a_lost_submission_is_repeated_and_another_customers_batch_is_not_taken_for_it() {
    let setup = Setup::start(1, CLAUDE, 2).await;
    {
        let mut account = setup.account.lock();
        account.faults.push_back(Fault::LosesRequest);
        account.is_slow = true;
        (1..=3).for_each(|requests| account.add_foreign(requests));
    }
    let id = setup.submit(&["fine"], json!({})).await;
    setup.until_batch(&id, "waiting_reason", "checking whether the provider has received").await;
    setup.account.lock().is_slow = false;

    setup.until_batch(&id, "status", "completed").await;
    assert_eq!((setup.sizes(), &setup.results(&id).await[0]["attempts"]), (vec![1, 2, 3, 1], &json!(1)));
    setup.assert_charged(1).await;
}

#[tokio::test]
async fn a_batch_is_split_to_fit_the_accounts_enqueued_tokens() {
    let setup = Setup::start(1, GPT, 60).await;
    setup.account.lock().token_limit = Some(2_000);
    let word = "x".repeat(2_000);
    let id = setup.submit(&[word.as_str(); 5], json!({})).await;
    let batch = setup.until_batch(&id, "status", "completed").await;
    assert_eq!((&batch["succeeded"], setup.sizes()), (&json!(5), vec![5, 2, 2, 1]));
    setup.assert_charged(5).await;

    // The link is short, but its tokens are many.
    setup.account.lock().token_limit = Some(IMAGE_TOKENS * 5 / 2);
    let content = json!([{"type": "text", "text": "Caption"}, {"type": "image_url", "image_url": {"url": "https://img.invalid/1"}}]);
    let batch = json!({"messages": vec![json!({"messages": [{"role": "user", "content": content}]}); 3]});
    let id = setup.cluster.post(1, "/v1/queues/mail/batches", batch).await.body["id"].clone();
    assert_eq!(setup.until_batch(id.as_str().expect("an ID"), "status", "completed").await["succeeded"], 3);
}

#[tokio::test]
async fn a_slow_rate_limit_does_not_give_each_message_its_own_provider_batch() {
    let setup = Setup::start(1, GPT, 60).await;
    setup.cluster.put_limit(1, "slow", json!({"rate": 1, "per": "4s", "match": {"team": "search"}})).await;
    let id = setup.submit(&["fine"; 3], json!({})).await;
    setup.until_batch(&id, "status", "completed").await;
    assert_eq!(setup.sizes(), [3]);
}

#[tokio::test]
async fn a_budget_and_a_maximum_cost_bound_what_is_submitted() {
    let setup = Setup::start(1, CLAUDE, 60).await;
    setup.account.lock().is_slow = true;
    setup.submit(&["fine"], json!({})).await;
    setup.until_submitted(1).await;
    let worst_case = setup.used().await;
    assert!(worst_case < BUDGET / 1_000, "{worst_case}");

    // Each bound has room for two more worst cases, and for the third message once those are settled.
    let capped = setup.submit(&["fine"; 3], json!({"max_cost_micros": 2 * worst_case + 100})).await;
    setup.until_submitted(2).await;
    setup.run(&format!("keys update k --budget ${:.6}/month", (10 * worst_case + 100) as f64 / 1e6));
    let budgeted = setup.submit(&["fine"; 3], json!({})).await;
    setup.until_submitted(3).await;
    assert_eq!(setup.sizes(), [1, 2, 2]);

    // A lowered budget is nearly all reserved, and none is spent. Alerts are evaluated every second.
    setup.run(&format!("keys update k --budget ${:.6}/month", (5 * worst_case + 100) as f64 / 1e6));
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    assert!(!setup.get("/v1/alerts").await["firing"].to_string().contains("budget_used"));

    setup.account.lock().is_slow = false;
    for id in [capped, budgeted] {
        assert_eq!(setup.until_batch(&id, "status", "completed").await["succeeded"], 3);
    }
    setup.assert_charged(7).await;
}

#[tokio::test]
async fn an_empty_account_pauses_the_queue_and_another_provider_takes_over() {
    let setup = Setup::start(1, GPT, 60).await;
    let empty =
        || Fault::Rejects(400, json!({"error": {"code": "billing_hard_limit_reached", "message": "no credit"}}));
    setup.account.lock().faults.extend(std::iter::repeat_with(empty).take(100));
    let id = setup.submit(&["fine"; 3], json!({})).await;
    until("the queue pauses", PATIENCE, async || setup.get("/v1/queues/mail").await["state"] == "paused").await;
    setup.until_batch(&id, "waiting_reason", "no credit").await;

    let backup = setup.add_provider("backup", 60).await;
    set(&setup.url, Method::PATCH, "/v1/queues/mail", &json!({"providers": ["p", "backup"]})).await;
    assert_eq!(setup.until_batch(&id, "status", "completed").await["succeeded"], 3);
    assert!(setup.results(&id).await.iter().all(|result| result["attempts"] == 1));
    assert_eq!(setup.used().await, 3 * price(GPT));
    assert_eq!(backup.lock().bill, 3 * price(GPT));
}

#[tokio::test]
async fn an_estimate_shows_both_prices_and_a_provider_without_a_batch_api_is_rejected() {
    let (setup, folder) = (Setup::start(1, CLAUDE, 60).await, tempfile::tempdir().expect("a folder"));
    let body = json!({"messages": ["x".repeat(3_200)]});
    let estimate = setup.cluster.post(1, "/v1/queues/mail/batches/estimate", body.clone()).await.body;
    let costs = ["max_cost_micros", "batch_api_max_cost_micros"].map(|name| estimate[name].as_u64().expect("a cost"));
    assert!(costs[0].div_ceil(2) == costs[1] && estimate["uses_batch_api"] == true, "{estimate}");

    let file = folder.path().join("prompts.jsonl");
    std::fs::write(&file, "\"Hello\"\n").expect("it is written");
    let dry_run = format!("batches submit {} --queue mail --dry-run", file.display());
    assert!(setup.run(&dry_run).contains("cost without --batch-api"));
    setup.run("queues update mail --batch-api=false");
    assert!(setup.run(&dry_run).contains("cost in a queue with --batch-api"));

    setup.run("queues update mail --batch-api");
    let untranslatable = json!({"messages": [{"prompt": "x", "parameters": {"n": 2}}]});
    assert_eq!(setup.cluster.post(1, "/v1/queues/mail/batches", untranslatable).await.status, 400);

    let local = json!({"id": "local", "kind": "openai_compatible", "base_url": "http://127.0.0.1:9/v1"});
    set(&setup.url, Method::POST, "/v1/providers", &local).await;
    setup.run("queues update mail --route local");
    let rejected = setup.cluster.post(1, "/v1/queues/mail/batches", body).await;
    assert!(rejected.status == 400 && rejected.body.to_string().contains("`batch_api` needs"), "{rejected:?}");
}
