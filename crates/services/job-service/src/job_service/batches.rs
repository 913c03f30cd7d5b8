//! The batch and message operations behind the HTTP API.

use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use futures::stream::BoxStream;
use tokio::time::{Instant, sleep};
use tollgate_api::{BatchAnswer, BatchProgress, BatchRequest, FieldError, ResumeRequest};
use tollgate_jobs::query::{Found, FoundMessage, Query};
use tollgate_jobs::{Batch, BatchId, Change, MessageId, MessagePhase, Progress, Refusal, Selection, tenant_prefix};

use super::{JobService, MAX_LISTED};
use crate::documents;
use crate::error::JobRequestError;
use crate::export::{self, Export, MessageEncoder, Pages, ResultStream};
use crate::message_filter::MessageFilter;
use crate::message_result::MessageResult;
use crate::progress;
use crate::upload::SkippedLines;

/// Initial poll interval while waiting for a message to end.
const FIRST_LOOK: Duration = Duration::from_millis(20);

/// Maximum poll interval.
const LONGEST_LOOK: Duration = Duration::from_millis(500);

impl JobService {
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
        let (group, groups) = (id.group(), self.node().jobs().groups());
        if groups > 0 && u32::from(group) >= groups { Err(Refusal::UnknownBatch.into()) } else { Ok(group) }
    }

    /// Returns a batch if the caller may see it.
    pub(super) async fn find_batch(&self, id: BatchId) -> Result<(Batch, Progress), JobRequestError> {
        let Found::Batches(found) = self.node().jobs().query(self.group_of(id)?, Query::Batch(id)).await? else {
            return Err(Refusal::UnknownBatch.into());
        };
        let is_visible =
            |batch: &Batch| self.permissions.owns(tenant_prefix(&batch.submitted.tenant), &batch.submitted.labels);
        let found = found.into_iter().next().filter(|(batch, _)| is_visible(batch));
        found.ok_or_else(|| Refusal::UnknownBatch.into())
    }

    /// Returns a batch that the caller may run again. Its messages keep the models that its key had at the submission.
    async fn find_runnable(&self, id: BatchId) -> Result<Batch, JobRequestError> {
        let (batch, _) = self.find_retained(id).await?;
        if !self.permissions.has_models_of(&batch.submitted.labels) {
            let problem = "this key has lost models since it submitted the batch; submit the messages as a new batch";
            return Err(FieldError::new("model", problem).into());
        }
        Ok(batch)
    }

    /// Returns a batch whose requests and results are still stored.
    async fn find_retained(&self, id: BatchId) -> Result<(Batch, Progress), JobRequestError> {
        let (batch, progress) = self.find_batch(id).await?;
        if progress.is_emptied { Err(Refusal::ResultsExpired.into()) } else { Ok((batch, progress)) }
    }

    /// Returns a batch and its messages from index `first`.
    async fn pages(&self, id: &str, first: u32) -> Result<(Batch, Pages), JobRequestError> {
        let id = batch_id(id)?;
        let (batch, progress) = self.find_retained(id).await?;
        Ok((batch, export::pages(Arc::clone(self.node()), id, first..progress.messages())))
    }

    /// Builds the response to a submission: the batch and its skipped lines.
    ///
    /// # Errors
    /// See [`JobService::batch`].
    pub async fn submitted(&self, id: BatchId, skipped: SkippedLines) -> Result<BatchAnswer, JobRequestError> {
        let SkippedLines { lines: skipped, count: skipped_count } = skipped;
        Ok(BatchAnswer { skipped, skipped_count, ..self.batch(&id.to_string()).await? })
    }

    /// Lists up to `most` batches of one queue or all queues after `after`, newest first.
    ///
    /// # Errors
    /// Fails if a job group is unavailable.
    pub async fn batches(
        &self,
        queue: Option<&str>,
        after: Option<&str>,
        most: usize,
    ) -> Result<Vec<BatchAnswer>, JobRequestError> {
        let is_wanted = |batch: &Batch| queue.is_none_or(|queue| queue == batch.submitted.queue.as_str());
        let batches = self.matching_batches(after, most.min(MAX_LISTED), &is_wanted).await?;
        Ok(batches.iter().map(|(batch, progress)| documents::batch(batch, progress)).collect())
    }

    /// Lists the batches that match `is_wanted`, in their stored form.
    ///
    /// # Errors
    /// See [`JobService::batches`].
    pub async fn stored_batches(
        &self,
        after: Option<&str>,
        most: usize,
        is_wanted: fn(&Batch) -> bool,
    ) -> Result<Vec<(Batch, Progress)>, JobRequestError> {
        self.matching_batches(after, most, &is_wanted).await
    }

    async fn matching_batches(
        &self,
        after: Option<&str>,
        most: usize,
        is_wanted: &(dyn Fn(&Batch) -> bool + Sync),
    ) -> Result<Vec<(Batch, Progress)>, JobRequestError> {
        let after = after.map(batch_id).transpose()?;
        let mut batches = Vec::new();
        for group in 0..self.node().jobs().groups() as u8 {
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
        is_wanted: &(dyn Fn(&Batch) -> bool + Sync),
    ) -> Result<Vec<(Batch, Progress)>, JobRequestError> {
        let (mut batches, mut after) = (Vec::new(), after);
        while batches.len() < most {
            let query = Query::Batches(after, MAX_LISTED);
            let Found::Batches(page) = self.node().jobs().query(group, query).await? else { break };
            let Some((last, _)) = page.last() else { break };
            after = Some(last.submitted.id);
            let is_visible =
                |batch: &Batch| self.permissions.owns(tenant_prefix(&batch.submitted.tenant), &batch.submitted.labels);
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

    /// Runs the messages that a batch's cancellation or expiry stopped.
    ///
    /// # Errors
    /// Fails if a setting is invalid, the batch does not exist or its results have expired.
    pub async fn resume(&self, id: &str, request: &ResumeRequest) -> Result<BatchAnswer, JobRequestError> {
        let ResumeRequest { expires_in, max_cost_micros } = *request;
        BatchRequest { expires_in, max_cost_micros, ..BatchRequest::default() }.validate()?;
        let batch = batch_id(id)?;
        self.find_runnable(batch).await?;
        let expires_in_ms = expires_in.map(|seconds| (seconds * 1_000).cast_signed());
        self.change(batch.group(), Change::Resume { batch, expires_in_ms, max_cost_micros }).await?;
        self.batch(id).await
    }

    /// Requeues the failed messages of a batch.
    ///
    /// # Errors
    /// Fails if the batch does not exist, was cancelled or has expired.
    pub async fn retry_failed(&self, id: &str) -> Result<BatchAnswer, JobRequestError> {
        let batch = batch_id(id)?;
        let found = self.find_runnable(batch).await?;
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
    /// Fails if an option is invalid, the batch does not exist or its results have expired.
    pub async fn results(&self, id: &str, export: Export) -> Result<ResultStream, JobRequestError> {
        export.validate()?;
        let (batch, pages) = self.pages(id, 0).await?;
        export.run(pages, &batch.submitted.options.columns, self.folder()).await
    }

    /// Streams a batch's messages in order through `encode`, which may skip some.
    ///
    /// # Errors
    /// Fails if the batch does not exist or its results have expired.
    pub async fn encoded_messages(&self, id: &str, encode: MessageEncoder) -> Result<ResultStream, JobRequestError> {
        let (_, pages) = self.pages(id, 0).await?;
        Ok(export::encoded(pages, encode))
    }

    /// Lists up to `most` matching messages after `after`, in order and with their results.
    ///
    /// # Errors
    /// Fails if the batch does not exist, its results have expired or the cursor is invalid.
    pub async fn messages(
        &self,
        id: &str,
        filter: &MessageFilter,
        after: Option<&str>,
        most: usize,
    ) -> Result<Vec<MessageResult>, JobRequestError> {
        let first = after.map(message_id).transpose()?.map_or(0, |message| message.index.saturating_add(1));
        let (_, mut pages) = self.pages(id, first).await?;
        let (mut messages, most) = (Vec::new(), most.min(MAX_LISTED));
        while messages.len() < most {
            let Some(page) = pages.try_next().await? else { break };
            messages.extend(page.iter().filter_map(|found| filter.select(found)).take(most - messages.len()));
        }
        Ok(messages)
    }

    /// Returns a message, with its result if it has one.
    ///
    /// # Errors
    /// Fails if the message does not exist or its result has expired.
    pub async fn message(&self, id: &str) -> Result<MessageResult, JobRequestError> {
        let found = self.find_message(message_id(id)?).await?;
        Ok(MessageResult::of(&found))
    }

    async fn find_message(&self, id: MessageId) -> Result<FoundMessage, JobRequestError> {
        let group = self.group_of(id.batch)?;
        let Found::Messages(found) = self.node().jobs().query(group, Query::TheseMessages(vec![id])).await? else {
            return Err(Refusal::UnknownMessage.into());
        };
        let found =
            found.into_iter().next().filter(|found| self.permissions.owns(tenant_prefix(&found.tenant), &found.labels));
        let found = found.ok_or(Refusal::UnknownMessage)?;
        if found.details.is_emptied { Err(Refusal::ResultsExpired.into()) } else { Ok(found) }
    }

    /// Waits up to `wait` for a batch's first message to end, then returns its current state.
    ///
    /// # Errors
    /// See [`JobService::message`].
    pub async fn first_message(&self, batch: BatchId, wait: Duration) -> Result<MessageResult, JobRequestError> {
        let until = Instant::now() + wait;
        let mut pause = FIRST_LOOK;
        loop {
            let found = self.find_message(batch.message(0)).await?;
            let left = until.saturating_duration_since(Instant::now());
            if matches!(found.message.phase, MessagePhase::Ended(_)) || left.is_zero() {
                return Ok(MessageResult::of(&found));
            }
            // Back off, so that short calls return quickly and long ones do not load the group's leader.
            sleep(pause.min(left)).await;
            pause = pause.mul_f64(1.5).min(LONGEST_LOOK);
        }
    }

    /// Cancels a message, even a leased one.
    ///
    /// # Errors
    /// Fails if the message does not exist or its result has expired.
    pub async fn cancel_message(&self, id: &str) -> Result<MessageResult, JobRequestError> {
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
