//! Read-only access to a job group's state.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use tollgate_kv::{Read, StoreError};

use crate::batch::{Batch, BatchPhase, Progress};
use crate::ids::{BatchId, MessageId, QueueName, WorkerId};
use crate::message::{End, Message, MessagePhase};
use crate::queue::{Queue, QueueLoad, QueuePhase};
use crate::tables::{
    ANSWERS, BATCHES, DEAD, DELIVERIES, DeadLetter, LEASED, LINES, LOADS, LogLine, MESSAGES, PAYLOADS, PROGRESS,
    QUEUES, SUBMISSIONS, WORKER_LOGS, WORKERS, WorkerLease,
};
use crate::webhook::Delivery;
use crate::{CallSummary, DeadPlace};

/// Returns a queue and its message counts.
///
/// # Errors
/// See [`StoreError`].
pub fn queue(store: &dyn Read, name: &QueueName) -> Result<Option<(Queue, QueueLoad)>, StoreError> {
    let Some(queue) = QUEUES.get(store, name)? else { return Ok(None) };
    Ok(Some((queue, LOADS.get(store, name)?.unwrap_or_default())))
}

/// Lists up to `most` queues after `after`, in name order.
///
/// # Errors
/// See [`StoreError`].
pub fn queues(
    store: &dyn Read,
    after: Option<&QueueName>,
    most: usize,
) -> Result<Vec<(QueueName, Queue, QueueLoad)>, StoreError> {
    let page = QUEUES.page(store, &(), after, most)?;
    page.into_iter()
        .map(|(name, queue)| {
            let load = LOADS.get(store, &name)?.unwrap_or_default();
            Ok((name, queue, load))
        })
        .collect()
}

/// Returns a batch and its progress. Incomplete uploads are hidden.
///
/// # Errors
/// See [`StoreError`].
pub fn batch(store: &dyn Read, id: BatchId) -> Result<Option<(Batch, Progress)>, StoreError> {
    let found = BATCHES.get(store, &id)?.zip(PROGRESS.get(store, &id)?);
    Ok(found.filter(|(_, progress)| exists(progress)))
}

fn exists(progress: &Progress) -> bool {
    !matches!(progress.phase, BatchPhase::Uploading | BatchPhase::Discarded)
}

/// Lists up to `most` batches after `after`, newest first.
///
/// # Errors
/// See [`StoreError`].
pub fn batches(store: &dyn Read, after: Option<BatchId>, most: usize) -> Result<Vec<(Batch, Progress)>, StoreError> {
    let (mut found, mut after) = (Vec::new(), after);
    while found.len() < most {
        let page = BATCHES.page(store, &(), after.as_ref(), most - found.len())?;
        let Some((last, _)) = page.last() else { break };
        after = Some(*last);
        for (id, batch) in page {
            let progress = PROGRESS.get(store, &id)?.filter(exists);
            found.extend(progress.map(|progress| (batch, progress)));
        }
    }
    Ok(found)
}

/// Returns a message. A waiting message of a closed batch is shown as ended.
///
/// # Errors
/// See [`StoreError`].
pub fn message(store: &dyn Read, id: MessageId) -> Result<Option<Message>, StoreError> {
    let Some((_, progress)) = batch(store, id.batch)? else { return Ok(None) };
    Ok(MESSAGES.get(store, &id)?.map(|message| as_it_is(message, &progress)))
}

/// Lists up to `most` messages of a batch after `after`, in order.
///
/// # Errors
/// See [`StoreError`].
pub fn messages(
    store: &dyn Read,
    of: BatchId,
    after: Option<u32>,
    most: usize,
) -> Result<Vec<(MessageId, Message)>, StoreError> {
    let Some((_, progress)) = batch(store, of)? else { return Ok(Vec::new()) };
    let after = after.map(|index| of.message(index));
    let page = MESSAGES.page(store, &of, after.as_ref(), most)?;
    Ok(page.into_iter().map(|(id, message)| (id, as_it_is(message, &progress))).collect())
}

/// Shows a waiting message of a closed batch as ended. Closing a batch does not update its stored messages.
fn as_it_is(message: Message, progress: &Progress) -> Message {
    let waits = matches!(message.phase, MessagePhase::Waiting | MessagePhase::Delayed(_));
    let Some(closed) = progress.closed.filter(|_| waits) else { return message };
    let unix_ms = progress.ended_unix_ms.unwrap_or_default();
    let end = End { outcome: closed.into(), unix_ms, call: CallSummary::default() };
    Message { phase: MessagePhase::Ended(Box::new(end)), ..message }
}

/// Returns a message's payload, which is empty after deletion.
///
/// # Errors
/// See [`StoreError`].
pub fn payload(store: &dyn Read, id: MessageId) -> Result<Bytes, StoreError> {
    Ok(joined(PAYLOADS.page(store, &id, None, usize::MAX)?.into_iter().map(|(_, part)| part).collect()))
}

/// Returns the response to a message's last attempt. Empty if there was none or it has been deleted.
///
/// # Errors
/// See [`StoreError`].
pub fn answer(store: &dyn Read, id: MessageId, message: &Message) -> Result<Bytes, StoreError> {
    let parts = ANSWERS.page(store, &(id, message.attempts), None, usize::MAX)?;
    Ok(joined(parts.into_iter().map(|(_, part)| part).collect()))
}

fn joined(mut parts: Vec<Bytes>) -> Bytes {
    match parts.len() {
        1 => parts.remove(0),
        _ => parts.concat().into(),
    }
}

/// Lists up to `most` failed messages of a queue after `after`.
///
/// # Errors
/// See [`StoreError`].
pub fn dead_letters(
    store: &dyn Read,
    queue: &QueueName,
    after: Option<DeadPlace>,
    most: usize,
) -> Result<Vec<(DeadPlace, DeadLetter)>, StoreError> {
    let after = after.map(|place| (queue.clone(), place.order, place.index));
    let page = DEAD.page(store, queue, after.as_ref(), most)?;
    Ok(page.into_iter().map(|((_, order, index), letter)| (DeadPlace { order, index }, letter)).collect())
}

/// Looks up an idempotency key in a queue. Returns the batch ID and submission hash, unless the batch was deleted.
///
/// # Errors
/// See [`StoreError`].
pub fn submission(store: &dyn Read, queue: &QueueName, key: &str) -> Result<Option<(BatchId, [u8; 32])>, StoreError> {
    let Some(submission) = SUBMISSIONS.get(store, &(queue.clone(), key.to_owned()))? else { return Ok(None) };
    Ok(batch(store, submission.batch)?.map(|_| (submission.batch, submission.digest)))
}

/// Lists the workers with a recent heartbeat.
///
/// # Errors
/// See [`StoreError`].
pub fn workers(store: &dyn Read) -> Result<Vec<(WorkerId, WorkerLease)>, StoreError> {
    WORKERS.page(store, &(), None, usize::MAX)
}

/// Returns a worker's log, oldest line first.
///
/// # Errors
/// See [`StoreError`].
pub fn worker_log(store: &dyn Read, worker: WorkerId) -> Result<Vec<LogLine>, StoreError> {
    Ok(WORKER_LOGS.get(store, &worker)?.unwrap_or_default())
}

/// Returns whether a worker was dismissed.
///
/// # Errors
/// See [`StoreError`].
pub fn is_dismissed(store: &dyn Read, worker: WorkerId) -> Result<bool, StoreError> {
    Ok(WORKERS.get(store, &worker)?.is_some_and(|lease| lease.is_dismissed))
}

/// Lists the messages leased to a worker.
///
/// # Errors
/// See [`StoreError`].
pub fn leased_by(store: &dyn Read, worker: WorkerId) -> Result<Vec<MessageId>, StoreError> {
    Ok(LEASED.page(store, &worker, None, usize::MAX)?.into_iter().map(|((_, id), ())| id).collect())
}

/// Returns the webhook delivery for a batch's nth ending, starting at 1.
///
/// # Errors
/// See [`StoreError`].
pub fn delivery(store: &dyn Read, batch: BatchId, ending: u32) -> Result<Option<Delivery>, StoreError> {
    DELIVERIES.get(store, &(batch, ending))
}

/// Lists the queues with messages that are ready to lease.
///
/// # Errors
/// See [`StoreError`].
pub fn ready_queues(store: &dyn Read) -> Result<BTreeSet<QueueName>, StoreError> {
    let mut queues = BTreeSet::new();
    QUEUES.scan(store, &(), None, |name, _| {
        queues.insert(name);
        ControlFlow::Continue(())
    })?;
    let mut ready = BTreeSet::new();
    for name in queues {
        if has_ready(store, &name)? {
            ready.insert(name);
        }
    }
    Ok(ready)
}

/// Returns whether a queue has messages that are ready to lease.
///
/// # Errors
/// See [`StoreError`].
pub fn has_ready(store: &dyn Read, queue: &QueueName) -> Result<bool, StoreError> {
    let is_paused = QUEUES.get(store, queue)?.is_none_or(|queue| queue.phase == QueuePhase::Paused);
    Ok(!is_paused && LINES.first(store, queue)?.is_some())
}
