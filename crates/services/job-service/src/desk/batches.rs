//! Batches and their messages.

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

/// The pause after the first look whether a message has ended.
const FIRST_LOOK: Duration = Duration::from_millis(20);

/// The longest pause between two looks.
const LONGEST_LOOK: Duration = Duration::from_millis(500);

/// A batch that was submitted.
#[derive(Clone, Debug, Default)]
pub struct Submitted {
    /// Its queue.
    pub queue: String,
    /// All but the messages.
    pub request: BatchRequest,
    /// Key by which a repeated submission is recognised, as the client chose it.
    pub key: Option<String>,
    /// Lines that are no messages are left out.
    pub skips_invalid: bool,
    /// Path of a provider's API that all messages must name, each with an id of its own, where another protocol wants it so.
    pub endpoint: Option<String>,
    /// State of a foreign protocol, such as OpenAI's, stored with the batch as JSON; empty for the native API.
    pub protocol: String,
}

impl JobDesk {
    /// A webhook with its secret sealed.
    fn webhook(&self, webhook: &BatchWebhook) -> Result<Webhook, JobRequestError> {
        self.notifier.check(&webhook.url).map_err(|problem| FieldError::new("webhook.url", problem))?;
        let sealed = webhook.secret.as_ref().map(|secret| {
            if WebhookSecret::parse_all(secret.expose()).is_none() {
                let expected = "must be whsec_ and base64 of 24 to 64 bytes, or two of them with a space between";
                return Err(FieldError::new("webhook.secret", expected).into());
            }
            let stored = self.gateway.secrets().store_of("webhook", secret.expose());
            stored.map(|stored| encode(&stored)).map_err(JobRequestError::NoMasterKey)
        });
        let events = webhook.events.iter().copied().map(documents::event).collect();
        Ok(Webhook { url: webhook.url.clone(), secrets: sealed.transpose()?.unwrap_or_default(), events })
    }

    /// Begins the upload of a batch.
    ///
    /// # Errors
    /// A queue that there is not, or fields that are not allowed.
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
            return Err(FieldError::new("expires_in", "ends before `not_before`: nothing would be run").into());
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

    /// Submits a batch without messages, which is over at once: one that another protocol shows as failed.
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

    /// A batch.
    ///
    /// # Errors
    /// A batch that there is not.
    pub async fn batch(&self, id: &str) -> Result<BatchAnswer, JobRequestError> {
        let (batch, progress) = self.stored_batch(id).await?;
        Ok(documents::batch(&batch, &progress))
    }

    /// A batch as it is stored.
    ///
    /// # Errors
    /// A batch that there is not.
    pub async fn stored_batch(&self, id: &str) -> Result<(Batch, Progress), JobRequestError> {
        self.find_batch(batch_id(id)?).await
    }

    /// The group of a batch. An id that somebody made up may name one that there is not.
    fn group_of(&self, id: BatchId) -> Result<u8, JobRequestError> {
        let (group, groups) = (id.group(), self.node().job_groups());
        if groups > 0 && u32::from(group) >= groups { Err(Refusal::UnknownBatch.into()) } else { Ok(group) }
    }

    /// A batch that whoever asks may see.
    pub(super) async fn find_batch(&self, id: BatchId) -> Result<(Batch, Progress), JobRequestError> {
        let Found::Batches(found) = self.node().query_jobs(self.group_of(id)?, Query::Batch(id)).await? else {
            return Err(Refusal::UnknownBatch.into());
        };
        let is_visible =
            |batch: &Batch| self.grant.sees(tenant_prefix(&batch.submitted.tenant), &batch.submitted.labels);
        let found = found.into_iter().next().filter(|(batch, _)| is_visible(batch));
        found.ok_or_else(|| Refusal::UnknownBatch.into())
    }

    /// A batch that was just submitted, with the lines that were left out.
    ///
    /// # Errors
    /// See [`JobDesk::batch`].
    pub async fn submitted(&self, id: BatchId, skipped: SkippedLines) -> Result<BatchAnswer, JobRequestError> {
        let SkippedLines { lines: skipped, count: skipped_count } = skipped;
        Ok(BatchAnswer { skipped, skipped_count, ..self.batch(&id.to_string()).await? })
    }

    /// Up to `most` batches of all queues, the latest first, from behind this one on.
    ///
    /// # Errors
    /// A group that does not answer.
    pub async fn batches(&self, after: Option<&str>, most: usize) -> Result<Vec<BatchAnswer>, JobRequestError> {
        let batches = self.stored_batches(after, most, |_| true).await?;
        Ok(batches.iter().map(|(batch, progress)| documents::batch(batch, progress)).collect())
    }

    /// The same of those that are wanted, as they are stored.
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

    /// The same of one group.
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

    /// Cancels a batch: what waits is not run.
    ///
    /// # Errors
    /// A batch that there is not.
    pub async fn cancel(&self, id: &str) -> Result<BatchAnswer, JobRequestError> {
        let batch = batch_id(id)?;
        self.find_batch(batch).await?;
        self.change(batch.group(), Change::Cancel(batch)).await?;
        self.batch(id).await
    }

    /// Runs the failed messages of a batch again.
    ///
    /// # Errors
    /// A batch that there is not, or that was cancelled.
    pub async fn retry_failed(&self, id: &str) -> Result<BatchAnswer, JobRequestError> {
        let batch = batch_id(id)?;
        let (found, _) = self.find_batch(batch).await?;
        self.redrive_all(found.submitted.queue, Selection::Batch(batch)).await?;
        self.batch(id).await
    }

    /// Removes a batch that is over, with its results.
    ///
    /// # Errors
    /// A batch that there is not, or that is not over.
    pub async fn delete_batch(&self, id: &str) -> Result<(), JobRequestError> {
        let batch = batch_id(id)?;
        self.find_batch(batch).await?;
        self.change(batch.group(), Change::Delete(batch)).await.map(drop)
    }

    /// Progress of a batch, each second until it is over.
    ///
    /// # Errors
    /// A batch that there is not.
    pub async fn watch(&self, id: &str) -> Result<BoxStream<'static, BatchProgress>, JobRequestError> {
        Ok(progress::watch(self.clone(), self.batch(id).await?))
    }

    /// The results of a batch, as far as there are any.
    ///
    /// # Errors
    /// A batch that there is not.
    pub async fn results(&self, id: &str, format: ResultFormat) -> Result<ResultStream, JobRequestError> {
        let batch = batch_id(id)?;
        self.find_batch(batch).await?;
        Ok(export::results(Arc::clone(self.node()), batch, format))
    }

    /// The messages of a batch in its order, each encoded by whoever asks, who may leave some out.
    ///
    /// # Errors
    /// A batch that there is not.
    pub async fn encoded_messages(&self, id: &str, encode: MessageEncoder) -> Result<ResultStream, JobRequestError> {
        let batch = batch_id(id)?;
        self.find_batch(batch).await?;
        Ok(export::encoded(Arc::clone(self.node()), batch, encode))
    }

    /// Up to `most` messages of a batch in its order, with their results, from behind this one on; those of one status, if one is given.
    ///
    /// # Errors
    /// A batch or a message that there is not.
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

    /// A message, and its result as soon as there is one.
    ///
    /// # Errors
    /// A message that there is not.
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

    /// The first message of a batch, once it has ended or this time is over.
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
            // Short calls are seen at once, and long ones do not keep the group's leader busy.
            sleep(pause.min(left)).await;
            pause = pause.mul_f64(1.5).min(LONGEST_LOOK);
        }
    }

    /// Cancels a message, also one that a worker has.
    ///
    /// # Errors
    /// A message that there is not.
    pub async fn cancel_message(&self, id: &str) -> Result<MessageAnswer, JobRequestError> {
        let message = message_id(id)?;
        self.find_message(message).await?;
        self.change(message.batch.group(), Change::CancelMessage(message)).await?;
        self.message(id).await
    }
}

/// What is no id is that of nothing.
pub(super) fn batch_id(id: &str) -> Result<BatchId, JobRequestError> {
    id.parse().map_err(|_| Refusal::UnknownBatch.into())
}

pub(super) fn message_id(id: &str) -> Result<MessageId, JobRequestError> {
    id.parse().map_err(|_| Refusal::UnknownMessage.into())
}
