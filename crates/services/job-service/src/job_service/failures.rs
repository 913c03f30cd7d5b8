//! Lists and counts failed messages (dead letters).

use std::collections::BTreeMap;

use tollgate_api::{ErrorClassCount, ErrorSummary, FieldError};
use tollgate_job_workers::read_messages;
use tollgate_jobs::query::{Found, MAX_PAGE, Query};
use tollgate_jobs::{BatchId, DeadPlace, MessageId, QueueName};

use super::batches::{batch_id, message_id};
use super::{JobService, MAX_LISTED, queue_name};
use crate::error::JobRequestError;
use crate::message_filter::MessageFilter;
use crate::message_result::MessageResult;

/// Maximum number of failed messages that a summary counts: twice the size of the largest batch.
const MAX_COUNTED: usize = 100_000;

/// Maximum number of failed messages whose contents one search reads. A search that needs more is an error.
const MAX_SEARCHED: usize = 10_000;

/// Number of messages whose contents are in memory together during a search.
const READ_TOGETHER: usize = 64;

impl JobService {
    /// Lists up to `most` matching failed messages after `after`, in batch order and with their contents.
    ///
    /// # Errors
    /// Fails if the queue or the cursor's message does not exist, or if a search would read too many messages.
    pub async fn dead_letters(
        &self,
        queue: &str,
        filter: &MessageFilter,
        after: Option<&str>,
        most: usize,
    ) -> Result<Vec<MessageResult>, JobRequestError> {
        self.permissions.check_unbound()?;
        let name = queue_name(queue)?;
        self.find_queue(&name).await?;
        let mut cursor = None;
        if let Some(message) = after.map(message_id).transpose()? {
            let (batch, _) = self.find_batch(message.batch).await?;
            cursor = Some(DeadPlace { order: batch.order, index: message.index });
        }

        let (group, most) = (self.node().jobs().group_of(&name)?, most.min(MAX_LISTED));
        let (mut messages, mut searched) = (Vec::new(), 0);
        loop {
            let page = self.next_failures(&name, &mut cursor).await?;
            let ids: Vec<_> = page.iter().filter(|(_, class)| filter.allows_class(class)).map(|(id, _)| *id).collect();
            for ids in ids.chunks(most.clamp(1, READ_TOGETHER)) {
                searched += ids.len();
                if searched > MAX_SEARCHED {
                    let problem = format!("stopped after {MAX_SEARCHED} failed messages; search one batch or class");
                    return Err(FieldError::new("search", problem).into());
                }
                let found = read_messages(self.node(), group, ids).await?;
                messages.extend(found.iter().filter_map(|found| filter.select(found)).take(most - messages.len()));
                if messages.len() == most {
                    return Ok(messages);
                }
            }
            if page.len() < MAX_PAGE {
                return Ok(messages);
            }
        }
    }

    /// Counts a queue's failed messages by error class.
    ///
    /// # Errors
    /// Fails if the queue does not exist.
    pub async fn queue_errors(&self, queue: &str) -> Result<ErrorSummary, JobRequestError> {
        self.permissions.check_unbound()?;
        let name = queue_name(queue)?;
        self.find_queue(&name).await?;
        self.summarize(&name, None, None).await
    }

    /// Counts a batch's failed messages by error class.
    ///
    /// # Errors
    /// Fails if the batch does not exist.
    pub async fn batch_errors(&self, id: &str) -> Result<ErrorSummary, JobRequestError> {
        let id = batch_id(id)?;
        let (batch, _) = self.find_batch(id).await?;
        let cursor = batch.order.checked_sub(1).map(|order| DeadPlace { order, index: u32::MAX });
        self.summarize(&batch.submitted.queue, cursor, Some(id)).await
    }

    /// Counts the failed messages after `cursor`, up to the end of `batch` or of the queue.
    async fn summarize(
        &self,
        queue: &QueueName,
        mut cursor: Option<DeadPlace>,
        batch: Option<BatchId>,
    ) -> Result<ErrorSummary, JobRequestError> {
        let mut counts = BTreeMap::<String, (u32, MessageId)>::new();
        let mut complete = false;
        for _ in 0..MAX_COUNTED / MAX_PAGE {
            let mut page = self.next_failures(queue, &mut cursor).await?;
            page.retain(|(id, _)| batch.is_none_or(|batch| batch == id.batch));
            complete = page.len() < MAX_PAGE;
            for (id, class) in page {
                counts.entry(class).or_insert((0, id)).0 += 1;
            }
            if complete {
                break;
            }
        }

        let mut classes = Vec::new();
        for (error_class, (count, first)) in counts {
            let found = read_messages(self.node(), first.batch.group(), &[first]).await?;
            let example = found.first().and_then(|found| MessageResult::of(found).error_message);
            classes.push(ErrorClassCount { error_class, count, example });
        }
        Ok(ErrorSummary { classes, complete })
    }

    /// Returns the IDs and error classes of the next page of failed messages, and advances `cursor`.
    async fn next_failures(
        &self,
        queue: &QueueName,
        cursor: &mut Option<DeadPlace>,
    ) -> Result<Vec<(MessageId, String)>, JobRequestError> {
        let query = Query::DeadLetters(queue.clone(), *cursor, MAX_PAGE);
        let found = self.node().jobs().query(self.node().jobs().group_of(queue)?, query).await?;
        let Found::DeadLetters(letters) = found else { return Ok(Vec::new()) };
        *cursor = letters.last().map(|(place, _)| *place).or(*cursor);
        Ok(letters.into_iter().map(|(place, letter)| (letter.batch.message(place.index), letter.class)).collect())
    }
}
