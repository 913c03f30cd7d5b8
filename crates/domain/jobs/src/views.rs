//! Read-only access to a job group's state.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use tollgate_kv::{Read, StoreError};

use crate::batch::{Batch, Progress};
use crate::ids::{BatchId, MessageId, QueueName, WorkerId};
use crate::message::{End, Message, MessagePhase};
use crate::queue::{Queue, QueueLoad, QueuePhase};
use crate::tables::{
    ANSWERS, BATCHES, DEAD, DELIVERIES, DeadLetter, LEASED, LINES, LOADS, LogLine, MESSAGES, OPTIONS, PAYLOADS,
    PROGRESS, QUEUES, STUCK, SUBMISSIONS, TROUBLED, WORKER_LOGS, WORKERS, WorkerLease,
};
use crate::webhook::{Delivery, DeliveryPhase, DeliveryState, SCHEDULE_MS};
use crate::{CallSummary, DeadPlace, clock, waiting};

/// Returns a queue and its message counts.
///
/// # Errors
/// See [`StoreError`].
pub fn queue(store: &dyn Read, name: &QueueName) -> Result<Option<(Queue, QueueLoad)>, StoreError> {
    QUEUES.get(store, name)?.map(|queue| describe_queue(store, name, queue)).transpose()
}

fn describe_queue(store: &dyn Read, name: &QueueName, queue: Queue) -> Result<(Queue, QueueLoad), StoreError> {
    let trouble = TROUBLED.first(store, name)?.map(|(_, reason)| reason);
    let trouble = trouble.or(STUCK.first(store, name)?.map(|(_, problem)| problem));
    Ok((Queue { trouble, ..queue }, LOADS.get(store, name)?.unwrap_or_default()))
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
            let (queue, load) = describe_queue(store, &name, queue)?;
            Ok((name, queue, load))
        })
        .collect()
}

/// Returns a batch and its progress. Incomplete uploads are hidden.
///
/// # Errors
/// See [`StoreError`].
pub fn batch(store: &dyn Read, id: BatchId) -> Result<Option<(Batch, Progress)>, StoreError> {
    BATCHES.get(store, &id)?.map_or(Ok(None), |batch| describe_batch(store, batch))
}

fn visible_progress(store: &dyn Read, id: BatchId) -> Result<Option<Progress>, StoreError> {
    Ok(PROGRESS.get(store, &id)?.filter(Progress::is_visible))
}

/// Adds a batch's options and its progress, including the details that are derived from other records.
fn describe_batch(store: &dyn Read, mut batch: Batch) -> Result<Option<(Batch, Progress)>, StoreError> {
    let id = batch.submitted.id;
    let Some(mut progress) = visible_progress(store, id)? else { return Ok(None) };
    batch.submitted.options = OPTIONS.get(store, &id)?.unwrap_or_default();
    progress.details.waiting_reason = waiting::of_batch(store, &batch, &progress)?;
    progress.details.expires_unix_ms = progress.details.expires_unix_ms.or(batch.original_expiry_unix_ms());
    if batch.submitted.webhook.is_some() {
        progress.details.delivery = delivery_state(store, id, progress.endings)?;
    }
    Ok(Some((batch, progress)))
}

fn delivery_state(store: &dyn Read, batch: BatchId, ending: u32) -> Result<Option<DeliveryState>, StoreError> {
    let Some(Delivery { phase, attempts, note, .. }) = delivery(store, batch, ending)? else { return Ok(None) };
    let time = clock::last_time(store)?;
    let next_unix_ms = match phase {
        DeliveryPhase::Due(due_ms) => {
            ((attempts as usize) < SCHEDULE_MS.len()).then(|| time.unix_ms + (due_ms - time.now_ms))
        }
        DeliveryPhase::Delivered | DeliveryPhase::GivenUp => None,
    };
    Ok(Some(DeliveryState { phase, attempts, note, next_unix_ms }))
}

/// Lists up to `most` batches after `after`, newest first. Omits their defaults and columns, which can be large.
///
/// # Errors
/// See [`StoreError`].
pub fn batches(store: &dyn Read, after: Option<BatchId>, most: usize) -> Result<Vec<(Batch, Progress)>, StoreError> {
    let (mut found, mut after) = (Vec::new(), after);
    while found.len() < most {
        let page = BATCHES.page(store, &(), after.as_ref(), most - found.len())?;
        let Some((last, _)) = page.last() else { break };
        after = Some(*last);
        for (_, batch) in page {
            let Some((mut batch, progress)) = describe_batch(store, batch)? else { continue };
            let options = &mut batch.submitted.options;
            (options.defaults, options.columns) = (String::new(), Vec::new());
            found.push((batch, progress));
        }
    }
    Ok(found)
}

/// Returns a message. A waiting message of a closed batch is shown as ended.
///
/// # Errors
/// See [`StoreError`].
pub fn message(store: &dyn Read, id: MessageId) -> Result<Option<Message>, StoreError> {
    let Some(progress) = visible_progress(store, id.batch)? else { return Ok(None) };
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
    let Some(progress) = visible_progress(store, of)? else { return Ok(Vec::new()) };
    let after = after.map(|index| of.message(index));
    let page = MESSAGES.page(store, &of, after.as_ref(), most)?;
    Ok(page.into_iter().map(|(id, message)| (id, as_it_is(message, &progress))).collect())
}

/// Shows a waiting message of a closed batch as ended. Closing a batch does not update its stored messages.
fn as_it_is(message: Message, progress: &Progress) -> Message {
    let waits = matches!(message.phase, MessagePhase::Waiting | MessagePhase::Delayed(_));
    let Some(closed) = progress.closed.filter(|_| waits) else { return message };
    let unix_ms = progress.closed_unix_ms.unwrap_or_default();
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

/// Reads about `max_bytes` of a payload, starting at part `from`. Also returns the next part, if there is one. Returns
/// no bytes if part `from` has been deleted.
pub(crate) fn payload_page(
    store: &dyn Read,
    id: MessageId,
    from: u32,
    max_bytes: usize,
) -> Result<(Bytes, Option<u32>), StoreError> {
    let (mut parts, mut bytes, mut next) = (Vec::new(), 0, None);
    let after = from.checked_sub(1).map(|part| (id, part));
    PAYLOADS.scan(store, &id, after.as_ref(), |(_, number), part| {
        next = (bytes >= max_bytes).then_some(number);
        if next.is_some() || parts.is_empty() && number != from {
            return ControlFlow::Break(());
        }
        bytes += part.len();
        parts.push(part);
        ControlFlow::Continue(())
    })?;
    Ok((joined(parts), next))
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
    Ok(visible_progress(store, submission.batch)?.map(|_| (submission.batch, submission.digest)))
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
