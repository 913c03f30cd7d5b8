//! The batch and message operations behind the HTTP API.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use tokio::time::{Instant, sleep};
use tollgate_api::{BatchAnswer, BatchProgress, BatchRequest, BatchWebhook, FieldError, MessageAnswer};
use tollgate_jobs::query::{Found, FoundMessage, Query};
use tollgate_jobs::{
    Batch, BatchId, Change, MessageId, MessagePhase, NewBatch, Progress, Refusal, Selection, Webhook, tenant_prefix,
};
use tollgate_node::encode;
use tollgate_notify::WebhookSecret;

use super::{JobDesk, MAX_LISTED, queue_name};
use crate::conversation::operation_of;
use crate::documents;
use crate::error::JobRequestError;
use crate::export::{self, MessageEncoder, ResultFormat, ResultStream};
use crate::progress;
use crate::upload::{SkippedLines, Upload, UploadKey, UploadRules};

/// Initial poll interval while waiting for a message to end.
const FIRST_LOOK: Duration = Duration::from_millis(20);

/// Maximum poll interval.
const LONGEST_LOOK: Duration = Duration::from_millis(500);

/// The parameters of a batch submission.
#[derive(Clone, Debug, Default)]
pub struct Submitted {
    /// The queue name.
    pub queue: String,
    /// The request, without its messages.
    pub request: BatchRequest,
    /// The client-supplied idempotency key.
    pub key: Option<String>,
    /// Whether invalid lines are skipped.
    pub skips_invalid: bool,
    /// If set, every message must use this API path and have a unique `custom_id`.
    pub endpoint: Option<String>,
    /// State of a foreign protocol, such as OpenAI's, stored with the batch as JSON; empty for the native API.
    pub protocol: String,
}

impl JobDesk {
    /// Validates a webhook and encrypts its secret.
    fn webhook(&self, webhook: &BatchWebhook) -> Result<Webhook, JobRequestError> {
        self.notifier.check(&webhook.url).map_err(|problem| FieldError::new("webhook.url", problem))?;
        let sealed = webhook.secret.as_ref().map(|secret| {
            if WebhookSecret::parse_all(secret.expose()).is_none() {
                let expected = "must be whsec_ followed by 24 to 64 bytes in base64, or two space-separated secrets";
                return Err(FieldError::new("webhook.secret", expected).into());
            }
            let stored = self.gateway.secrets().store_of("webhook", secret.expose());
            stored.map(|stored| encode(&stored)).map_err(JobRequestError::NoMasterKey)
        });
        let events = webhook.events.iter().copied().map(documents::event).collect();
        Ok(Webhook { url: webhook.url.clone(), secrets: sealed.transpose()?.unwrap_or_default(), events })
    }

    /// Starts a batch upload.
    ///
    /// # Errors
    /// Fails if the queue does not exist or a field is invalid.
    pub async fn submit(&self, submitted: Submitted) -> Result<Upload, JobRequestError> {
        let Submitted { queue, request, key, skips_invalid, endpoint, protocol } = submitted;
        request.validate()?;
        operation_of(endpoint.as_deref()).map_err(|error| FieldError::new("endpoint", error.problem))?;
        let name = queue_name(&queue)?;
        let (queue, _) = self.find_queue(&name).await?;
        let not_before_ms = documents::unix_ms(request.not_before.as_deref())?;
        let milliseconds = |seconds: u64| (seconds * 1_000).cast_signed();
        if request
            .expires_in
            .is_some_and(|expires_in| self.node().wall_ms() + milliseconds(expires_in) <= not_before_ms)
        {
            return Err(FieldError::new("expires_in", "must end after `not_before`, or no message would run").into());
        }
        let batch = NewBatch {
            id: self.node().new_batch_id(&name)?,
            queue: name,
            tenant: self.gateway.job_tenant(&self.grant),
            labels: self.grant.labels(),
            priority: request.priority.unwrap_or(queue.settings.priority),
            delay_ms: 0,
            expires_in_ms: request.expires_in.map(milliseconds),
            webhook: request.webhook.as_ref().map(|webhook| self.webhook(webhook)).transpose()?,
            metadata: serde_json::Value::Object(request.metadata).to_string(),
            protocol,
        };
        let key = match key {
            Some(key) => Some(self.upload_key(&batch, &key).await?),
            None => None,
        };
        Ok(Upload::new(
            Arc::clone(self.node()),
            batch,
            key,
            UploadRules {
                settings: queue.settings,
                skips_invalid,
                endpoint,
                priority: request.priority,
                not_before_ms,
            },
        ))
    }

    /// Submits an empty batch, which ends immediately. Compatibility APIs use it to represent a failed batch.
    ///
    /// # Errors
    /// See [`JobDesk::submit`].
    pub async fn submit_empty(&self, submitted: Submitted) -> Result<BatchId, JobRequestError> {
        self.submit(submitted).await?.finish_empty().await
    }

    async fn upload_key(&self, batch: &NewBatch, key: &str) -> Result<UploadKey, JobRequestError> {
        let key = serde_json::json!([tenant_prefix(&batch.tenant), batch.labels, key]).to_string();
        let query = Query::Submission(batch.queue.clone(), key.clone());
        let Found::Submission(known) = self.node().query_jobs(batch.id.group(), query).await? else {
            return Ok(UploadKey { key, known: None });
        };
        Ok(UploadKey { key, known })
    }

    /// Returns a batch.
    ///
    /// # Errors
    /// Fails if the batch does not exist.
    pub async fn batch(&self, id: &str) -> Result<BatchAnswer, JobRequestError> {
        let (batch, progress) = self.stored_batch(id).await?;
        Ok(documents::batch(&batch, &progress))
    }

    /// Returns a batch in its stored form.
    ///
    /// # Errors
    /// Fails if the batch does not exist.
    pub async fn stored_batch(&self, id: &str) -> Result<(Batch, Progress), JobRequestError> {
        self.find_batch(batch_id(id)?).await
    }

    /// Returns a batch's job group. A client-supplied ID may name a nonexistent group.
    fn group_of(&self, id: BatchId) -> Result<u8, JobRequestError> {
        let (group, groups) = (id.group(), self.node().job_groups());
        if groups > 0 && u32::from(group) >= groups { Err(Refusal::UnknownBatch.into()) } else { Ok(group) }
    }

    /// Returns a batch if the caller may see it.
    pub(super) async fn find_batch(&self, id: BatchId) -> Result<(Batch, Progress), JobRequestError> {
        let Found::Batches(found) = self.node().query_jobs(self.group_of(id)?, Query::Batch(id)).await? else {
            return Err(Refusal::UnknownBatch.into());
        };
        let is_visible =
            |batch: &Batch| self.grant.sees(tenant_prefix(&batch.submitted.tenant), &batch.submitted.labels);
        let found = found.into_iter().next().filter(|(batch, _)| is_visible(batch));
        found.ok_or_else(|| Refusal::UnknownBatch.into())
    }

    /// Builds the response to a submission: the batch and its skipped lines.
    ///
    /// # Errors
    /// See [`JobDesk::batch`].
    pub async fn submitted(&self, id: BatchId, skipped: SkippedLines) -> Result<BatchAnswer, JobRequestError> {
        let SkippedLines { lines: skipped, count: skipped_count } = skipped;
        Ok(BatchAnswer { skipped, skipped_count, ..self.batch(&id.to_string()).await? })
    }

    /// Lists up to `most` batches of all queues after `after`, newest first.
    ///
    /// # Errors
    /// Fails if a job group is unavailable.
    pub async fn batches(&self, after: Option<&str>, most: usize) -> Result<Vec<BatchAnswer>, JobRequestError> {
        let batches = self.stored_batches(after, most, |_| true).await?;
        Ok(batches.iter().map(|(batch, progress)| documents::batch(batch, progress)).collect())
    }

    /// Lists the batches that match `is_wanted`, in their stored form.
    ///
    /// # Errors
    /// See [`JobDesk::batches`].
    pub async fn stored_batches(
        &self,
        after: Option<&str>,
        most: usize,
        is_wanted: fn(&Batch) -> bool,
    ) -> Result<Vec<(Batch, Progress)>, JobRequestError> {
        let (after, most) = (after.map(batch_id).transpose()?, most.min(MAX_LISTED));
        let mut batches = Vec::new();
        for group in 0..self.node().job_groups() as u8 {
            batches.extend(self.batches_of(group, after, most, is_wanted).await?);
        }
        batches.sort_by_key(|(batch, _)| std::cmp::Reverse(batch.submitted.id));
        batches.truncate(most);
        Ok(batches)
    }

    /// Lists the matching batches of one job group.
    async fn batches_of(
        &self,
        group: u8,
        after: Option<BatchId>,
        most: usize,
        is_wanted: fn(&Batch) -> bool,
    ) -> Result<Vec<(Batch, Progress)>, JobRequestError> {
        let (mut batches, mut after) = (Vec::new(), after);
        while batches.len() < most {
            let query = Query::Batches(after, MAX_LISTED);
            let Found::Batches(page) = self.node().query_jobs(group, query).await? else { break };
            let Some((last, _)) = page.last() else { break };
            after = Some(last.submitted.id);
            let is_visible =
                |batch: &Batch| self.grant.sees(tenant_prefix(&batch.submitted.tenant), &batch.submitted.labels);
            batches.extend(page.into_iter().filter(|(batch, _)| is_wanted(batch) && is_visible(batch)));
        }
        Ok(batches)
    }

    /// Cancels a batch. Its waiting messages do not run.
    ///
    /// # Errors
    /// Fails if the batch does not exist.
    pub async fn cancel(&self, id: &str) -> Result<BatchAnswer, JobRequestError> {
        let batch = batch_id(id)?;
        self.find_batch(batch).await?;
        self.change(batch.group(), Change::Cancel(batch)).await?;
        self.batch(id).await
    }

    /// Requeues the failed messages of a batch.
    ///
    /// # Errors
    /// Fails if the batch does not exist, was cancelled or has expired.
    pub async fn retry_failed(&self, id: &str) -> Result<BatchAnswer, JobRequestError> {
        let batch = batch_id(id)?;
        let (found, _) = self.find_batch(batch).await?;
        self.redrive_all(found.submitted.queue, Selection::Batch(batch)).await?;
        self.batch(id).await
    }

    /// Deletes a batch and its results.
    ///
    /// # Errors
    /// Fails if the batch does not exist or has not ended.
    pub async fn delete_batch(&self, id: &str) -> Result<(), JobRequestError> {
        let batch = batch_id(id)?;
        self.find_batch(batch).await?;
        self.change(batch.group(), Change::Delete(batch)).await.map(drop)
    }

    /// Streams a batch's progress every second until it ends.
    ///
    /// # Errors
    /// Fails if the batch does not exist.
    pub async fn watch(&self, id: &str) -> Result<BoxStream<'static, BatchProgress>, JobRequestError> {
        Ok(progress::watch(self.clone(), self.batch(id).await?))
    }

    /// Streams a batch's results so far.
    ///
    /// # Errors
    /// Fails if the batch does not exist.
    pub async fn results(&self, id: &str, format: ResultFormat) -> Result<ResultStream, JobRequestError> {
        let batch = batch_id(id)?;
        self.find_batch(batch).await?;
        Ok(export::results(Arc::clone(self.node()), batch, format))
    }

    /// Streams a batch's messages in order through `encode`, which may skip some.
    ///
    /// # Errors
    /// Fails if the batch does not exist.
    pub async fn encoded_messages(&self, id: &str, encode: MessageEncoder) -> Result<ResultStream, JobRequestError> {
        let batch = batch_id(id)?;
        self.find_batch(batch).await?;
        Ok(export::encoded(Arc::clone(self.node()), batch, encode))
    }

    /// Lists up to `most` messages after `after`, in order and with their results, optionally filtered by status.
    ///
    /// # Errors
    /// Fails if the batch does not exist or the cursor is invalid.
    pub async fn messages(
        &self,
        id: &str,
        status: Option<&str>,
        after: Option<&str>,
        most: usize,
    ) -> Result<Vec<MessageAnswer>, JobRequestError> {
        let batch = batch_id(id)?;
        self.find_batch(batch).await?;
        let mut after = after.map(message_id).transpose()?.map(|message| message.index);
        let (mut messages, most) = (Vec::new(), most.min(MAX_LISTED));
        while messages.len() < most {
            let query = Query::Messages { batch, after, most: MAX_LISTED, with_contents: true };
            let Found::Messages(page) = self.node().query_jobs(batch.group(), query).await? else { break };
            let Some(last) = page.last() else { break };
            after = Some(last.id.index);
            let page = page.iter().map(documents::message);
            messages.extend(page.filter(|message| status.is_none_or(|status| message.status == status)));
        }
        messages.truncate(most);
        Ok(messages)
    }

    /// Returns a message, with its result if it has one.
    ///
    /// # Errors
    /// Fails if the message does not exist.
    pub async fn message(&self, id: &str) -> Result<MessageAnswer, JobRequestError> {
        let found = self.find_message(message_id(id)?).await?;
        Ok(documents::message(&found))
    }

    async fn find_message(&self, id: MessageId) -> Result<FoundMessage, JobRequestError> {
        let group = self.group_of(id.batch)?;
        let Found::Messages(found) = self.node().query_jobs(group, Query::TheseMessages(vec![id])).await? else {
            return Err(Refusal::UnknownMessage.into());
        };
        let found =
            found.into_iter().next().filter(|found| self.grant.sees(tenant_prefix(&found.tenant), &found.labels));
        found.ok_or_else(|| Refusal::UnknownMessage.into())
    }

    /// Waits up to `wait` for a batch's first message to end, then returns its current state.
    ///
    /// # Errors
    /// See [`JobDesk::message`].
    pub async fn first_message(&self, batch: BatchId, wait: Duration) -> Result<MessageAnswer, JobRequestError> {
        let until = Instant::now() + wait;
        let mut pause = FIRST_LOOK;
        loop {
            let found = self.find_message(batch.message(0)).await?;
            let left = until.saturating_duration_since(Instant::now());
            if matches!(found.message.phase, MessagePhase::Ended(_)) || left.is_zero() {
                return Ok(documents::message(&found));
            }
            // Back off, so that short calls return quickly and long ones do not load the group's leader.
            sleep(pause.min(left)).await;
            pause = pause.mul_f64(1.5).min(LONGEST_LOOK);
        }
    }

    /// Cancels a message, even a leased one.
    ///
    /// # Errors
    /// Fails if the message does not exist.
    pub async fn cancel_message(&self, id: &str) -> Result<MessageAnswer, JobRequestError> {
        let message = message_id(id)?;
        self.find_message(message).await?;
        self.change(message.batch.group(), Change::CancelMessage(message)).await?;
        self.message(id).await
    }
}

/// Parses a batch ID. A malformed ID is reported as an unknown batch.
pub(super) fn batch_id(id: &str) -> Result<BatchId, JobRequestError> {
    id.parse().map_err(|_| Refusal::UnknownBatch.into())
}

pub(super) fn message_id(id: &str) -> Result<MessageId, JobRequestError> {
    id.parse().map_err(|_| Refusal::UnknownMessage.into())
}
