//! Builds and sends the completion webhooks of batches.

use serde_json::json;
use tollgate_gateway::{Gateway, SecretStore};
use tollgate_job_workers::News;
use tollgate_jobs::{AttemptOutcome, Webhook};
use tollgate_llm::StoredKey;
use tollgate_node::{Node, decode};
use tollgate_notify::{BatchNews, BatchNotifier, NewsOutcome, WebhookSecret};

use crate::documents;

/// The key derivation context of the cluster's default webhook secret.
const CLUSTER_SECRET: &str = "tollgate secret of webhooks 1";

/// The cluster's default webhook signing secret.
pub(crate) fn cluster_secret(node: &Node) -> WebhookSecret {
    WebhookSecret::new(node.derive_secret(CLUSTER_SECRET))
}

/// Makes one attempt to deliver a completion webhook.
pub(crate) async fn tell(gateway: &Gateway, notifier: &BatchNotifier, news: &News, now_ms: i64) -> AttemptOutcome {
    let News { batch, ended, ending, webhook } = news;
    let data = documents::batch(batch, ended);
    let kind = format!("batch.{}", data.status);
    let body = json!({"type": kind, "timestamp": documents::time(now_ms), "batch_id": data.id, "data": data});
    let secrets = match secrets_of(gateway.secrets(), webhook) {
        Ok(own) => own.unwrap_or_else(|| vec![cluster_secret(gateway.node())]),
        Err(reason) => return AttemptOutcome::Failed(reason),
    };
    let (id, body) = (format!("{}_{ending}", batch.submitted.id), body.to_string());
    let news = BatchNews { url: &webhook.url, id: &id, timestamp: now_ms / 1_000, body: &body, secrets: &secrets };
    match notifier.post(&news).await {
        NewsOutcome::Delivered => AttemptOutcome::Delivered,
        NewsOutcome::Gone => AttemptOutcome::Gone,
        NewsOutcome::Failed(reason) => AttemptOutcome::Failed(reason),
    }
}

/// Decrypts a webhook's signing secrets. Returns `None` if it uses the cluster's default.
fn secrets_of(store: &SecretStore, webhook: &Webhook) -> Result<Option<Vec<WebhookSecret>>, String> {
    if webhook.secrets.is_empty() {
        return Ok(None);
    }
    let stored: StoredKey = decode(&webhook.secrets).map_err(|error| error.to_string())?;
    let text = store.open(&stored).map_err(|error| format!("failed to decrypt the webhook secret: {error}"))?;
    Ok(WebhookSecret::parse_all(&text))
}
