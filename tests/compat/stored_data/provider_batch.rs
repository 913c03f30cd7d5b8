//! The batch that `recorder/provider_batches.py` leaves in flight at a provider.
#![expect(clippy::disallowed_types, reason = "the provider listens on loopback")]

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tollgate_test_support::cluster::{Cluster, READY};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::wait::until;

use super::read;

/// The batch price of one response with 40 input and 20 output tokens, in millionths of a dollar.
const PRICE: u64 = 70;

/// A node looks for provider batches every second.
const SEVERAL_POLLS: Duration = Duration::from_millis(2_500);

#[derive(Deserialize)]
pub(super) struct ProviderBatch {
    pub(super) path: String,
    /// The key whose budget holds the worst case of each message.
    key: String,
    pub(super) remote: RemoteBatch,
}

/// What the provider has received.
#[derive(Deserialize)]
pub(super) struct RemoteBatch {
    address: String,
    pub(super) id: String,
    requests: Vec<Value>,
}

/// The provider's account. It serves only the recorded batch, so a second submission cannot succeed.
pub(super) struct Account {
    has_ended: Arc<AtomicBool>,
    server: JoinHandle<()>,
}

impl Account {
    /// Listens at the address to which the sealed key is bound, and holds `lock` until that address is free again.
    pub(super) async fn start(remote: &RemoteBatch, key: &str, lock: File) -> Self {
        let has_ended = Arc::new(AtomicBool::new(false));
        let (ended, id, count) = (Arc::clone(&has_ended), remote.id.clone(), remote.requests.len());
        let describe = move || {
            let (status, outcome) =
                if ended.load(Ordering::Relaxed) { ("ended", "succeeded") } else { ("in_progress", "processing") };
            let (counts, created_at) = (json!({outcome: count}), "2026-01-15T12:00:00Z");
            let batch =
                json!({"id": id, "processing_status": status, "request_counts": counts, "created_at": created_at});
            std::future::ready(batch.to_string())
        };
        let (results, key) = (remote.requests.iter().map(result).collect::<Vec<_>>().join("\n"), key.to_owned());
        let download = move |headers: HeaderMap| {
            let has_key = headers.get("x-api-key").is_some_and(|sent| *sent == key);
            std::future::ready(has_key.then(|| results.clone()).ok_or(StatusCode::UNAUTHORIZED))
        };

        let path = format!("/v1/messages/batches/{}", remote.id);
        let router = Router::new().route(&path, get(describe)).route(&format!("{path}/results"), get(download));
        let listener = TcpListener::bind(&remote.address).await.expect("the address is free");
        let server = tokio::spawn(async {
            let _lock = lock;
            axum::serve(listener, router).await.expect("the listener works");
        });
        Self { has_ended, server }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.server.abort();
    }
}

/// A line of the results, which repeats the prompt.
fn result(request: &Value) -> String {
    let message = json!({
        "id": "msg_1", "type": "message", "role": "assistant", "model": request["params"]["model"],
        "content": request["params"]["messages"][0]["content"], "stop_reason": "end_turn",
        "usage": {"input_tokens": 40, "output_tokens": 20, "service_tier": "batch"},
    });
    json!({"custom_id": request["custom_id"], "result": {"type": "succeeded", "message": message}}).to_string()
}

impl ProviderBatch {
    /// Ends the batch at the provider. Each message must get its own result, and be charged once.
    pub(super) async fn check_collection(&self, cluster: &Cluster, account: &Account) {
        account.has_ended.store(true, Ordering::Relaxed);
        let is_complete = async || cluster.get(1, &self.path).await.body["status"] == "completed";
        until("the provider batch is collected", READY, is_complete).await;

        let results = read(cluster, 1, &format!("{}/results", self.path)).await;
        let outcome = |result: &Value| json!([result["result"], result["attempts"], result["cost_micros"]]);
        let outcomes: Vec<_> = results["results"].as_array().expect("it is a list").iter().map(outcome).collect();
        let expected = (0..self.remote.requests.len()).map(|number| json!([format!("message {number}"), 1, PRICE]));
        assert_eq!(outcomes, expected.collect::<Vec<_>>());

        let spend = read(cluster, 1, "/v1/spend?by=provider&since=2026-01-15&until=2026-01-15").await;
        let row = spend["rows"].as_array().and_then(|rows| rows.iter().find(|row| row["provider"] == "batches"));
        assert_eq!(row.map(|row| &row["cost_micros"]), Some(&json!(self.cost())), "{spend}");
    }

    /// A paused cluster must leave a batch alone that has ended at the provider, because collecting it deletes files there.
    pub(super) async fn check_untouched(&self, cluster: &Cluster, account: &Account) {
        account.has_ended.store(true, Ordering::Relaxed);
        until("the batch service is ready", READY, async || cluster.get(1, &self.path).await.status == 200).await;
        tokio::time::sleep(SEVERAL_POLLS).await;
        let batch = cluster.get(1, &self.path).await.body;
        assert_eq!((&batch["status"], &batch["succeeded"]), (&json!("in_progress"), &json!(0)));
        account.has_ended.store(false, Ordering::Relaxed);
    }

    /// After the collection, the budget must have got back what the messages did not use.
    pub(super) async fn check_refund(&self, cluster: &Cluster) {
        let request = client().get(format!("{}/v1/budget", cluster.urls()[0])).bearer_auth(&self.key);
        let budget: Value = request.send_checked().await.expect("the node responds").json().await.expect("it is JSON");
        assert_eq!(budget["limits"][0]["spent"], self.cost(), "{budget}");
    }

    fn cost(&self) -> u64 {
        PRICE * self.remote.requests.len() as u64
    }
}
