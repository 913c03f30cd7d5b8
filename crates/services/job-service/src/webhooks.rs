//! Builds and sends the completion webhooks of batches.

use serde::Serialize;
use tollgate_api_service::{ApiService, SecretStore};
use tollgate_job_workers::CompletionEvent;
use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{AttemptOutcome, Change, NewBatch, SCHEDULE_MS, Webhook};
use tollgate_llm::StoredKey;
use tollgate_node::{JobError, Node, decode, encode};
use tollgate_notify::{BatchNotifier, WebhookOutcome, WebhookRequest, WebhookSecret};
use tollgate_telemetry::JobEvent;

use crate::documents;

/// The key derivation context of the cluster's default webhook secret.
const CLUSTER_SECRET: &str = "tollgate secret of webhooks 1";

/// Number of batches per query during a rotation.
const ROTATION_PAGE: usize = 100;

/// The body of a webhook. It is the same on every attempt.
#[derive(Serialize)]
struct Event<T> {
    r#type: String,
    timestamp: String,
    batch_id: String,
    data: T,
}

/// The cluster's default webhook signing secret.
pub(crate) fn cluster_secret(node: &Node) -> WebhookSecret {
    WebhookSecret::new(node.derive_secret(CLUSTER_SECRET))
}

/// Makes one attempt to deliver a completion webhook.
pub(crate) async fn send_webhook(
    api_service: &ApiService,
    notifier: &BatchNotifier,
    completion: &CompletionEvent,
    now_ms: i64,
) -> AttemptOutcome {
    let outcome = post(api_service, notifier, completion, now_ms).await;
    let (NewBatch { id: batch, queue, .. }, attempt) = (&completion.batch.submitted, completion.attempt);
    let (event, error) = match &outcome {
        AttemptOutcome::Delivered => (JobEvent::WebhookDelivered, None),
        AttemptOutcome::Gone => (JobEvent::WebhookGivenUp, Some("the receiver returned 410 Gone")),
        AttemptOutcome::Failed(error) | AttemptOutcome::RetryAfter(error, _) => {
            let is_last = attempt as usize >= SCHEDULE_MS.len();
            (if is_last { JobEvent::WebhookGivenUp } else { JobEvent::WebhookFailed }, Some(error.as_str()))
        }
    };
    api_service.telemetry().job_event(queue.as_str(), event);
    if let Some(error) = error {
        // The path and the query of the URL may contain a secret.
        let (receiver, will_retry) = (completion.webhook.origin(), event == JobEvent::WebhookFailed);
        tracing::warn!(%batch, %queue, receiver, attempt, will_retry, error, "failed to deliver completion webhook");
    }
    outcome
}

async fn post(
    api_service: &ApiService,
    notifier: &BatchNotifier,
    completion: &CompletionEvent,
    now_ms: i64,
) -> AttemptOutcome {
    let CompletionEvent { batch, ended, ending, webhook, .. } = completion;
    let mut data = documents::batch(batch, ended);
    data.webhook = None;
    let timestamp = documents::time(ended.ended_unix_ms.unwrap_or(now_ms));
    let event = Event { r#type: format!("batch.{}", data.status), timestamp, batch_id: data.id.clone(), data };
    let body = serde_json::to_string(&event).expect("an event serializes to JSON");
    let secrets = match secrets_of(api_service.secrets(), webhook) {
        Ok(own) => own.unwrap_or_else(|| vec![cluster_secret(api_service.node())]),
        Err(reason) => return AttemptOutcome::Failed(reason),
    };
    let id = format!("{}_{ending}", batch.submitted.id);
    let request =
        WebhookRequest { url: &webhook.url, id: &id, timestamp: now_ms / 1_000, body: &body, secrets: &secrets };
    match notifier.post(&request).await {
        WebhookOutcome::Delivered => AttemptOutcome::Delivered,
        WebhookOutcome::RetryAfter(reason, delay) => AttemptOutcome::RetryAfter(reason, delay.as_millis() as i64),
        WebhookOutcome::Gone => AttemptOutcome::Gone,
        WebhookOutcome::Failed(reason) => AttemptOutcome::Failed(reason),
    }
}

/// Rewraps the webhook secrets of all stored batches with the first master key. Returns the number that changed.
///
/// # Errors
/// Fails if a job group is unavailable. Earlier secrets stay rotated.
pub async fn rotate_webhook_secrets(api_service: &ApiService) -> Result<usize, JobError> {
    let (node, mut rotated) = (api_service.node(), 0);
    for group in 0..node.jobs().groups() as u8 {
        let mut after = None;
        while let Found::Batches(page) = node.jobs().query(group, Query::Batches(after, ROTATION_PAGE)).await?
            && !page.is_empty()
        {
            for (batch, _) in page {
                after = Some(batch.submitted.id);
                let Some(secrets) = rewrapped(api_service.secrets(), &batch.submitted) else { continue };
                node.jobs().change(group, Change::SetWebhookSecrets(batch.submitted.id, secrets)).await?;
                rotated += 1;
            }
        }
    }
    Ok(rotated)
}

/// Returns a batch's secrets under the first master key, if they change. A lost secret cannot be replaced, so it must
/// not block the rotation.
fn rewrapped(store: &SecretStore, batch: &NewBatch) -> Option<Vec<u8>> {
    let stored: StoredKey = decode(&batch.webhook.as_ref()?.secrets).ok()?;
    let rewrapped = store
        .rewrap(&stored)
        .inspect_err(|error| tracing::warn!(batch = %batch.id, %error, "failed to re-encrypt webhook secret"));
    Some(encode(&rewrapped.ok()??))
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
