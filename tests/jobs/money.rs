//! Tests that a provider's bill, a batch's total, the spend report and the budget agree.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::{Json, Router};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::sync::watch;
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::Cluster;
use tollgate_test_support::http::client;
use tollgate_test_support::llm::{nodes, set};
use tollgate_test_support::scripted::serve;
use tollgate_test_support::wait::until;

use crate::scripted::{CHAT, reply};
use crate::service::PATIENCE;

/// What the provider bills for each request: ten input and five output tokens, at a millionth of a dollar each.
const CALL_MICROS: u64 = 15;

/// A node with a key that has a budget, the queue `mail`, and a provider whose prompts select their fate.
struct Shop {
    cluster: Cluster,
    url: String,
    key: String,
    /// How often the provider has received each prompt.
    received: Arc<Mutex<BTreeMap<String, u64>>>,
    /// The prompt `slow` gets its response once this is `true`.
    is_released: watch::Sender<bool>,
}

impl Shop {
    async fn start() -> Self {
        let (received, (is_released, gate)) = (Arc::<Mutex<BTreeMap<String, u64>>>::default(), watch::channel(false));
        let counts = Arc::clone(&received);
        let handler = move |Json(body): Json<Value>| {
            let prompt = body["messages"][0]["content"].as_str().expect("a prompt").to_owned();
            let is_first = *counts.lock().entry(prompt.clone()).and_modify(|count| *count += 1).or_insert(1) == 1;
            let mut gate = gate.clone();
            async move {
                let usage = json!({"prompt_tokens": 10, "completion_tokens": 5});
                match prompt.split(' ').next() {
                    Some("fails") if is_first => {
                        return Json(json!({"error": {"code": 502, "message": "upstream error"}, "usage": usage}));
                    }
                    Some("hangs") if is_first => std::future::pending().await,
                    Some("slow") => drop(gate.wait_for(|is_released| *is_released).await),
                    _ => {}
                }
                Json(json!({"choices": [{"message": {"content": "ok"}, "finish_reason": "stop"}], "usage": usage}))
            }
        };
        let base_url = serve(Router::new().fallback(handler)).await;

        let (cluster, mut urls) = nodes(1).await;
        let (url, prices) = (urls.remove(0), json!({"m": {"input": 1, "output": 1}}));
        for (id, timeout) in [("patient", 600_000), ("hasty", 1_000)] {
            let provider = json!({"id": id, "kind": "openai_compatible", "base_url": base_url, "prices": prices, "timeout_ms": timeout});
            set(&url, Method::POST, "/v1/providers", &provider).await;
        }
        run(&url, "queues create mail --model patient/m --max-tokens 1000", 0);
        let key = cluster.post(1, "/v1/keys", json!({"team": "shop", "budgets": ["$1/month"], "jobs": true})).await;
        Self { key: key.body["token"].as_str().expect("a secret").to_owned(), cluster, url, received, is_released }
    }

    async fn post(&self, path: &str, body: &Value) -> Value {
        let request = client().post(format!("{}{path}", self.url)).bearer_auth(&self.key).json(body);
        reply(request).await.text.parse().expect("JSON")
    }

    /// Submits a batch with the key, and returns its path.
    async fn submit(&self, batch: Value) -> String {
        format!("/v1/batches/{}", self.post("/v1/queues/mail/batches", &batch).await["id"].as_str().expect("an ID"))
    }

    async fn get(&self, path: &str) -> Value {
        self.cluster.get(1, path).await.body
    }

    async fn until_field(&self, path: &str, field: &str, expected: impl Into<Value>) {
        let expected = expected.into();
        until(&format!("{field} is {expected}"), PATIENCE, async || self.get(path).await[field] == expected).await;
    }

    async fn until_received(&self, prompt: &str, count: u64) {
        until(prompt, PATIENCE, async || self.received.lock().get(prompt) >= Some(&count)).await;
    }

    async fn cancel_first_message(&self, batch: &str) {
        let id = self.get(&format!("{batch}/messages")).await["messages"][0]["message_id"].take();
        let path = format!("/v1/messages/{}", id.as_str().expect("an ID"));
        set(&self.url, Method::DELETE, &path, &Value::Null).await;
    }

    async fn budget(&self) -> Value {
        self.get("/v1/keys/shop").await["limits"][0].take()
    }

    async fn reported(&self) -> Value {
        self.get("/v1/spend").await["total"].take()
    }

    /// Kills the node once its journals have the calls that the provider holds, and starts it again.
    async fn crash(&mut self, calls: usize) {
        for name in ["calls", "messages"] {
            let folder = self.cluster.data(1).join("in-flight").join(name);
            let open = || {
                let mut files = std::fs::read_dir(&folder).into_iter().flatten().flatten();
                let text = files.next().and_then(|file| std::fs::read_to_string(file.path()).ok()).unwrap_or_default();
                let entries = text.lines().filter_map(|line| serde_json::from_str::<(u64, Value)>(line).ok());
                BTreeMap::from_iter(entries).into_values().filter(Value::is_object).count()
            };
            until("the calls are in the journal", PATIENCE, async || open() == calls).await;
        }
        self.cluster.kill(1);
        self.cluster.start(1);
        self.cluster.ready().await;
    }
}

#[tokio::test]
async fn all_totals_agree_after_retries_timeouts_a_cancellation_and_a_crash() {
    let mut shop = Shop::start().await;
    let timing_out = json!({"prompt": "hangs c", "model": "hasty/m"});
    let batch =
        shop.submit(json!({"messages": ["slow", "fine", "fails once", timing_out, "hangs a", "hangs b"]})).await;
    shop.until_received("slow", 1).await;
    shop.cancel_first_message(&batch).await;
    shop.is_released.send_replace(true);
    shop.until_field(&batch, "succeeded", 3).await;
    shop.crash(2).await;
    shop.until_field(&batch, "status", "completed").await;
    until("the lost calls are reported", PATIENCE, async || shop.reported().await["calls"] == 10).await;

    let (batch, report) = (shop.get(&batch).await, shop.reported().await);
    let [total, estimated] = ["cost_micros", "estimated_cost_micros"].map(|field| batch[field].as_u64().unwrap());
    assert_eq!((&report["cost_micros"], &shop.budget().await["spent"]), (&json!(total), &json!(total)), "{batch}");
    let requests: u64 = shop.received.lock().values().sum();
    assert_eq!((requests, &report["estimated_calls"], total - estimated), (10, &json!(3), 7 * CALL_MICROS));
    assert!(estimated >= 3 * CALL_MICROS, "{batch}");
    assert!(run(&shop.url, &format!("batches show {}", batch["id"].as_str().unwrap()), 0).contains("estimated"));

    // The provider may bill the calls that the crash has interrupted.
    assert!(run(&shop.url, "buckets reconcile key.shop.month", 0).contains("--free-lost"));
    assert_eq!(shop.budget().await["spent"], total);
    run(&shop.url, "buckets reconcile key.shop.month --free-lost", 0);
    run(&shop.url, "buckets reconcile key.shop.month", 0);
    assert_eq!(shop.budget().await["spent"], total - estimated / 3 * 2);
}

#[tokio::test]
async fn a_cancelled_message_does_not_use_up_the_maximum_cost() {
    let shop = Shop::start().await;
    let messages = json!([{"prompt": "slow", "key": "a"}, {"prompt": "fine", "key": "a"}]);
    let batch = shop.submit(json!({"messages": messages, "max_cost_micros": 1_500})).await;
    shop.until_received("slow", 1).await;
    shop.cancel_first_message(&batch).await;
    until("the other waits", PATIENCE, async || shop.get(&batch).await["waiting_reason"].is_string()).await;
    shop.is_released.send_replace(true);
    shop.until_field(&batch, "status", "completed").await;
    shop.until_field(&batch, "cost_micros", 2 * CALL_MICROS).await;
}

#[tokio::test]
async fn reserved_money_is_not_spent_and_a_lowered_budget_keeps_its_spend() {
    let shop = Shop::start().await;
    shop.post(CHAT, &json!({"model": "patient/m", "messages": [{"role": "user", "content": "fine"}]})).await;
    shop.submit(json!({"messages": ["slow"]})).await;
    shop.until_received("slow", 1).await;
    let (budget, bucket) = (shop.budget().await, shop.get("/v1/buckets/key.shop.month").await);
    assert!(budget["spent"] == CALL_MICROS && budget["reserved"].as_u64() > Some(1_000), "{budget}");
    assert_eq!(bucket["reserved"], budget["reserved"]);
    assert!(run(&shop.url, "keys list", 0).contains("$0.000015 of $1.00/month (+ $0.001"));

    shop.is_released.send_replace(true);
    until("the call is settled", PATIENCE, async || shop.budget().await["spent"] == 2 * CALL_MICROS).await;
    for lowered in ["$0.00001/month", "$0/month"] {
        run(&shop.url, &format!("keys update shop --budget {lowered}"), 0);
        assert_eq!(shop.budget().await["spent"], 2 * CALL_MICROS, "{lowered}");
    }
}

#[tokio::test]
async fn revoking_a_key_cancels_its_batches_until_they_are_resumed() {
    let shop = Shop::start().await;
    let messages = ["slow", "fine"].map(|prompt| json!({"prompt": prompt, "key": "a"}));
    let batch = shop.submit(json!({"messages": messages})).await;
    shop.until_received("slow", 1).await;
    let id = batch.rsplit('/').next().unwrap();
    assert!(run(&shop.url, "keys revoke shop", 0).contains(&format!("cancelled {id}")));
    shop.is_released.send_replace(true);
    shop.until_field(&batch, "status", "cancelled").await;
    assert_eq!(shop.received.lock().get("fine"), None);

    shop.cluster.post(1, &format!("{batch}/resume"), json!({})).await;
    shop.until_field(&batch, "succeeded", 2).await;
    assert_eq!(shop.get("/v1/buckets/key.shop.month").await["used"], 2 * CALL_MICROS);
}

#[tokio::test]
async fn revoking_the_token_of_a_key_cancels_its_batches_too() {
    let shop = Shop::start().await;
    run(&shop.url, "queues pause mail", 0);
    let batch = shop.submit(json!({"messages": ["fine"]})).await;
    run(&shop.url, &format!("tokens revoke {}", shop.get("/v1/keys/shop").await["id"].as_str().unwrap()), 0);
    shop.until_field(&batch, "status", "cancelled").await;
}

#[tokio::test]
async fn a_dry_run_warns_of_messages_that_cannot_run() {
    let shop = Shop::start().await;
    let warnings = async |max_tokens: u64, max_cost_micros: u64| {
        let batch =
            json!({"messages": ["a"], "parameters": {"max_tokens": max_tokens}, "max_cost_micros": max_cost_micros});
        shop.post("/v1/queues/mail/batches/estimate", &batch).await["warnings"].to_string()
    };
    assert_eq!(warnings(1_000, 2_000).await, "null");
    assert!(warnings(1_000, 900).await.contains("but the maximum cost is only $0.0009"));
    assert!(warnings(2_000_000, 9_000_000).await.contains("but the budget key.shop.month has only $1.00"));

    run(&shop.url, "prices set patient m --max-output-tokens 500", 0);
    assert!(warnings(1_000, 2_000).await.contains("exceeds the maximum of 500"));
    assert!(run(&shop.url, "workers mail --per-node 4", 0).contains("up to 32 at a time, and 21"));
}

#[tokio::test]
async fn messages_wait_if_their_provider_is_removed() {
    let shop = Shop::start().await;
    run(&shop.url, "queues pause mail", 0);
    let mut batches = Vec::new();
    for batch in [
        json!({"messages": ["of the queue"]}),
        json!({"messages": ["of the batch"], "model": "patient/other"}),
        json!({"messages": [{"prompt": "of the message", "model": "patient/other"}]}),
    ] {
        batches.push(shop.submit(batch).await);
    }
    run(&shop.url, "keys update shop --remove month", 0);
    run(&shop.url, "providers remove patient", 0);
    run(&shop.url, "queues resume mail", 0);
    for batch in &batches {
        let says_why = async || shop.get(batch).await["waiting_reason"].to_string().contains("`patient` served the");
        until("the batch waits", PATIENCE, says_why).await;
    }
    assert!(shop.post("/v1/queues/mail/batches", &json!({"messages": ["new"]})).await.to_string().contains("removed"));
    assert!(shop.received.lock().is_empty());

    set(&shop.url, Method::PUT, "/v1/routes/patient", &json!({"providers": [{"id": "hasty"}]})).await;
    run(&shop.url, "queues resume mail", 0);
    for batch in &batches {
        shop.until_field(batch, "succeeded", 1).await;
    }
}

#[tokio::test]
async fn a_new_key_does_not_show_the_calls_of_an_old_one_with_its_name() {
    let shop = Shop::start().await;
    let create = async || shop.cluster.post(1, "/v1/keys", json!({"team": "old", "budgets": ["$1/month"]})).await.body;
    let call = |key: Value, prompt: &str| {
        let body = json!({"model": "patient/m", "max_tokens": 9, "messages": [{"role": "user", "content": prompt}]});
        reply(client().post(format!("{}{CHAT}", shop.url)).bearer_auth(key["token"].as_str().unwrap()).json(&body))
    };
    tokio::spawn(call(create().await, "slow"));
    shop.until_received("slow", 1).await;
    run(&shop.url, "keys revoke old", 0);
    call(create().await, "fine").await.assert(200, "ok");
    until("the call is settled", PATIENCE, async || {
        let budget = shop.get("/v1/keys/old").await["limits"][0].take();
        budget["spent"] == CALL_MICROS && budget["reserved"] == 0
    })
    .await;
}
