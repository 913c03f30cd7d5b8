//! Accepts batch uploads, and enforces size limits, quotas and idempotency keys.

use bytes::Bytes;
use tollgate_kv::StoreError;

use crate::batch::{Batch, BatchPhase, Completion, MAX_BATCH_BYTES, MAX_MESSAGES, NewBatch, Progress};
use crate::command::{Applied, Refusal};
use crate::details::{BatchOptions, MessageState};
use crate::ids::{BatchId, MessageId};
use crate::message::{MAX_MESSAGE_BYTES, MAX_UNEXTENDED_MESSAGE_BYTES, Message, MessagePhase, NewMessage};
use crate::planted::Planted;
use crate::queue::QueuePhase;
use crate::tables::{
    BATCHES, MESSAGES, OPEN, OPEN_BATCHES, OPTIONS, Open, PAYLOADS, PROGRESS, QUEUES, SUBMISSIONS, Submission,
};
use crate::timer::Timer;
use crate::transaction::{BatchRecord, Transaction};
use crate::{closing, keys, ready, retention, views};

/// Idle time after which an upload counts as abandoned.
const UPLOAD_PAUSE_MS: i64 = 60 * 60 * 1_000;

/// The least retention of an idempotency key.
const KEY_LIFE_MS: i64 = 24 * 60 * 60 * 1_000;

/// Creates a batch with its first messages.
pub(crate) fn submit(
    transaction: &mut Transaction<'_>,
    new: &NewBatch,
    messages: &[NewMessage],
    completion: Option<&Completion>,
) -> Result<Applied, StoreError> {
    // This is a retry of a proposal whose response was lost.
    if BATCHES.get(transaction.read(), &new.id)?.is_some() {
        return Ok(known(transaction, new, completion)?.unwrap_or(Applied::Submitted(new.id)));
    }
    let Some(queue) = QUEUES.get(transaction.read(), &new.queue)? else {
        return Ok(Applied::Refused(Refusal::UnknownQueue));
    };
    if let Some(known) = known(transaction, new, completion)? {
        return Ok(known);
    }
    if queue.phase == QueuePhase::Draining {
        return Ok(Applied::Refused(Refusal::Draining));
    }

    let batch = Batch { submitted: new.clone(), created_unix_ms: transaction.time.unix_ms, order: transaction.index };
    let mut progress = Progress::new(transaction.time.now_ms);
    progress.held_until_ms = (new.delay_ms > 0).then(|| transaction.time.now_ms + new.delay_ms);
    progress.details.max_cost_micros = new.options.max_cost_micros;
    let mut record = BatchRecord { id: new.id, batch, progress };
    if let Err(refusal) = take(transaction, &mut record, messages)? {
        return Ok(Applied::Refused(refusal));
    }

    BATCHES.put(transaction.store, &new.id, &record.batch)?;
    if new.options != BatchOptions::default() {
        OPTIONS.put(transaction.store, &new.id, &new.options)?;
    }
    OPEN_BATCHES.put(transaction.store, &(new.queue.clone(), new.id), &())?;
    transaction.change_load(&new.queue, |load| load.open_batches += 1)?;
    match completion {
        Some(completion) => complete(transaction, &mut record, completion)?,
        None => {
            transaction.after(UPLOAD_PAUSE_MS, &Timer::Abandon(new.id))?;
            if Planted::UploadsRunEarly.is_made() {
                ready::open_lines(transaction, &record, record.progress.priorities)?;
            }
        }
    }
    record.save(transaction)?;
    Ok(Applied::Submitted(new.id))
}

/// Returns the result for a submission whose idempotency key was already used.
fn known(
    transaction: &Transaction<'_>,
    new: &NewBatch,
    completion: Option<&Completion>,
) -> Result<Option<Applied>, StoreError> {
    let Some(idempotency) = completion.and_then(|completion| completion.idempotency.as_ref()) else {
        return Ok(None);
    };
    let known = views::submission(transaction.read(), &new.queue, &idempotency.key)?;
    Ok(known.map(|(batch, digest)| {
        let is_same = digest == idempotency.digest;
        if is_same { Applied::Submitted(batch) } else { Applied::Refused(Refusal::KeyReused) }
    }))
}

/// Appends messages to an upload.
pub(crate) fn append(
    transaction: &mut Transaction<'_>,
    batch: BatchId,
    from: u32,
    messages: &[NewMessage],
    completion: Option<&Completion>,
) -> Result<Applied, StoreError> {
    let Some(mut record) = BatchRecord::load(transaction.read(), batch)? else {
        return Ok(Applied::Refused(Refusal::UnknownBatch));
    };

    // Detect a retry of a proposal whose response was lost.
    let (present, until) = (record.progress.messages(), from.saturating_add(messages.len() as u32));
    let is_uploading = record.progress.phase == BatchPhase::Uploading;
    if until <= present && (!messages.is_empty() || !is_uploading) {
        let known = known(transaction, &record.batch.submitted, completion)?;
        return Ok(known.unwrap_or(Applied::Submitted(batch)));
    }
    if !is_uploading || from != present {
        return Ok(Applied::Refused(Refusal::NotExpected));
    }

    if let Err(refusal) = take(transaction, &mut record, messages)? {
        return Ok(Applied::Refused(refusal));
    }
    record.progress.touched_ms = transaction.time.now_ms;
    if let Some(completion) = completion {
        // Discard the upload if its idempotency key was already used.
        if let Some(known) = known(transaction, &record.batch.submitted, Some(completion))? {
            record.save(transaction)?;
            retention::discard(transaction, batch)?;
            return Ok(known);
        }
        complete(transaction, &mut record, completion)?;
    }
    record.save(transaction)?;
    Ok(Applied::Submitted(batch))
}

/// Appends a part to a large payload.
pub(crate) fn append_payload(
    transaction: &mut Transaction<'_>,
    id: MessageId,
    part: u32,
    bytes: &Bytes,
) -> Result<Applied, StoreError> {
    let Some(mut record) = BatchRecord::load(transaction.read(), id.batch)? else {
        return Ok(Applied::Refused(Refusal::UnknownBatch));
    };
    let is_last = record.progress.messages() == id.index.saturating_add(1);
    let follows = part > 0 && PAYLOADS.get(transaction.read(), &(id, part - 1))?.is_some();
    if record.progress.phase != BatchPhase::Uploading || !is_last || !follows {
        return Ok(Applied::Refused(Refusal::NotExpected));
    }
    if PAYLOADS.get(transaction.read(), &(id, part))?.is_some() {
        return Ok(Applied::Done);
    }

    record.progress.bytes += bytes.len() as u64;
    let max_bytes = if transaction.is_extended { MAX_MESSAGE_BYTES } else { MAX_UNEXTENDED_MESSAGE_BYTES };
    if record.progress.bytes > MAX_BATCH_BYTES || part as usize * bytes.len() > max_bytes {
        return Ok(Applied::Refused(Refusal::TooLarge));
    }
    PAYLOADS.put(transaction.store, &(id, part), bytes)?;
    record.progress.touched_ms = transaction.time.now_ms;
    record.save(transaction)?;
    Ok(Applied::Done)
}

/// Adds messages to a batch, all or none.
fn take(
    transaction: &mut Transaction<'_>,
    record: &mut BatchRecord,
    messages: &[NewMessage],
) -> Result<Result<(), Refusal>, StoreError> {
    let progress = &record.progress;
    let first = progress.messages();
    let (count, bytes) = (messages.len() as u64, messages.iter().map(|new| new.payload.len() as u64).sum::<u64>());
    let tokens = messages.iter().map(|new| u64::from(new.tokens)).sum::<u64>();
    if u64::from(first) + count > u64::from(MAX_MESSAGES) || progress.bytes + bytes > MAX_BATCH_BYTES {
        return Ok(Err(Refusal::TooLarge));
    }
    if let Err(refusal) = reserve(transaction, record, count, tokens)? {
        return Ok(Err(refusal));
    }

    for (index, new) in (first..).zip(messages) {
        let id = record.id.message(index);
        let priority = new.priority.unwrap_or(record.batch.submitted.priority);
        let message = Message {
            custom_id: new.custom_id.clone(),
            key: new.key.clone(),
            priority,
            tokens: new.tokens,
            attempts: 0,
            lost_attempts: 0,
            postponements: 0,
            state: MessageState::default(),
            phase: if new.delay_ms > 0 {
                MessagePhase::Delayed(transaction.time.now_ms + new.delay_ms)
            } else {
                MessagePhase::Waiting
            },
        };
        MESSAGES.put(transaction.store, &id, &message)?;
        PAYLOADS.put(transaction.store, &(id, 0), &new.payload)?;
        keys::register(transaction, &record.batch, id, &message)?;
        if new.delay_ms > 0 {
            transaction.after(new.delay_ms, &Timer::Wake(id))?;
        } else {
            ready::stage(transaction, id, &message)?;
            record.progress.priorities |= ready::bit(priority);
        }
    }

    record.progress.waiting += messages.len() as u32;
    record.progress.waiting_tokens += tokens;
    record.progress.bytes += bytes;
    transaction.change_load(&record.batch.submitted.queue, |load| load.waiting += count)?;
    Ok(Ok(()))
}

/// Reserves messages and tokens from the tenant's quota.
pub(crate) fn reserve(
    transaction: &mut Transaction<'_>,
    record: &BatchRecord,
    messages: u64,
    tokens: u64,
) -> Result<Result<(), Refusal>, StoreError> {
    let quota = QUEUES.get(transaction.read(), record.queue())?.map(|queue| queue.settings.quota).unwrap_or_default();
    let key = (record.queue().clone(), record.batch.submitted.tenant.clone());
    let open = OPEN.get(transaction.read(), &key)?.unwrap_or_default();
    let open = if Planted::QuotaPerEntry.is_made() { Open::default() } else { open };
    let then = Open { messages: open.messages + messages, tokens: open.tokens + tokens };
    let exceeds = |most: Option<u64>, count: u64| most.is_some_and(|most| count > most);
    // The finished messages of a resumed batch need no quota.
    let uploaded = if record.progress.phase == BatchPhase::Uploading { record.progress.messages() } else { 0 };
    let of_batch = (u64::from(uploaded) + messages, record.progress.waiting_tokens + tokens);
    if exceeds(quota.messages, of_batch.0) || exceeds(quota.tokens, of_batch.1) {
        return Ok(Err(Refusal::AboveQuota));
    }
    if exceeds(quota.messages, then.messages) || exceeds(quota.tokens, then.tokens) {
        return Ok(Err(Refusal::QuotaExceeded { messages: open.messages, tokens: open.tokens }));
    }
    if then.messages > 0 {
        OPEN.put(transaction.store, &key, &then)?;
    }
    Ok(Ok(()))
}

/// Completes the upload and makes the batch visible.
fn complete(
    transaction: &mut Transaction<'_>,
    record: &mut BatchRecord,
    completion: &Completion,
) -> Result<(), StoreError> {
    record.progress.phase = BatchPhase::Running;
    let idempotency = completion.idempotency.as_ref().filter(|_| !Planted::SubmissionsForgotten.is_made());
    if let Some(idempotency) = idempotency {
        let key = (record.queue().clone(), idempotency.key.clone());
        SUBMISSIONS.put(transaction.store, &key, &Submission { batch: record.id, digest: idempotency.digest })?;
        transaction.after(KEY_LIFE_MS, &Timer::ForgetKey(key.0, key.1))?;
    }
    if let Some(expires_in_ms) = record.batch.submitted.expires_in_ms {
        closing::expire_in(transaction, record, expires_in_ms)?;
    }
    if record.progress.messages() == 0 {
        return closing::end_if_over(transaction, record);
    }
    if let Some(held_until_ms) = record.progress.held_until_ms {
        return transaction.after(held_until_ms - transaction.time.now_ms, &Timer::Release(record.id));
    }
    ready::open_lines(transaction, record, record.progress.priorities)
}

/// Removes an upload that has been idle for too long.
pub(crate) fn abandon(transaction: &mut Transaction<'_>, batch: BatchId) -> Result<(), StoreError> {
    let Some(progress) = PROGRESS.get(transaction.read(), &batch)? else { return Ok(()) };
    if progress.phase != BatchPhase::Uploading {
        return Ok(());
    }
    let paused_ms = transaction.time.now_ms - progress.touched_ms;
    if paused_ms < UPLOAD_PAUSE_MS {
        return transaction.after(UPLOAD_PAUSE_MS - paused_ms, &Timer::Abandon(batch));
    }
    retention::discard(transaction, batch)
}
