//! Incrementally deletes old results, ended batches and abandoned uploads.

use tollgate_kv::{Key, StoreError, Table};

use crate::batch::{BatchPhase, Progress};
use crate::command::{Applied, Refusal};
use crate::ids::{BatchId, MessageId, QueueName};
use crate::keys;
use crate::tables::{
    ANSWERS, BATCHES, DEAD, DELIVERIES, DUE_DELIVERIES, KEPT_KEYS, LINGERING, MESSAGES, OPEN_BATCHES, OPTIONS,
    PAYLOADS, PROGRESS, READY, SUBMISSIONS, Submission, THROTTLES, UNREPORTED,
};
use crate::timer::Timer;
use crate::transaction::{BatchRecord, Transaction};
use crate::webhook::DeliveryPhase;

/// Maximum number of records that one log entry removes per table. Payload records can be large.
const REMOVED_AT_ONCE: usize = 200;

/// The bit set of both output files.
const ALL_OUTPUTS: u8 = 0b11;

/// Removes a batch's payloads and responses, unless it was redriven since this ending.
pub(crate) fn empty(transaction: &mut Transaction<'_>, batch: BatchId, endings: u32) -> Result<(), StoreError> {
    let Some(mut record) = over(transaction, batch, endings)? else { return Ok(()) };
    if !record.progress.is_emptied {
        record.progress.is_emptied = true;
        // The defaults can contain a system prompt.
        OPTIONS.remove(transaction.store, &batch)?;
        forget_key(transaction, batch)?;
        record.save(transaction)?;
    }
    let is_done = sweep(transaction, &PAYLOADS, batch)? && sweep(transaction, &ANSWERS, batch)?;
    if is_done { Ok(()) } else { transaction.after(0, &Timer::Empty(batch, endings)) }
}

/// Removes a batch, unless it was redriven since this ending.
pub(crate) fn remove(transaction: &mut Transaction<'_>, batch: BatchId, endings: u32) -> Result<(), StoreError> {
    let Some(mut record) = over(transaction, batch, endings)? else { return Ok(()) };
    // Hide the batch from clients now, because removal may take several log entries.
    if record.progress.phase != BatchPhase::Discarded {
        record.progress.phase = BatchPhase::Discarded;
        forget_key(transaction, batch)?;
        record.save(transaction)?;
    }
    let is_done = sweep_deliveries(transaction, batch)?
        && sweep(transaction, &UNREPORTED, batch)?
        && sweep(transaction, &PAYLOADS, batch)?
        && sweep(transaction, &ANSWERS, batch)?
        && sweep(transaction, &READY, batch)?
        && sweep_dead(transaction, &record)?
        && sweep_messages(transaction, &record)?;
    if !is_done {
        return transaction.after(0, &Timer::Remove(batch, endings));
    }
    OPTIONS.remove(transaction.store, &batch)?;
    LINGERING.remove(transaction.store, &batch)?;
    THROTTLES.remove(transaction.store, &batch)?;
    PROGRESS.remove(transaction.store, &batch)?;
    BATCHES.remove(transaction.store, &batch)
}

/// Forgets an idempotency key after its first day, unless its batch still has results.
pub(crate) fn age_key(transaction: &mut Transaction<'_>, key: &(QueueName, String)) -> Result<(), StoreError> {
    if transaction.is_itemized
        && let Some(Submission { batch, .. }) = SUBMISSIONS.get(transaction.read(), key)?
        && PROGRESS
            .get(transaction.read(), &batch)?
            .is_some_and(|progress| progress.is_visible() && !progress.is_emptied)
    {
        return KEPT_KEYS.put(transaction.store, &batch, key);
    }
    SUBMISSIONS.remove(transaction.store, key)
}

fn forget_key(transaction: &mut Transaction<'_>, batch: BatchId) -> Result<(), StoreError> {
    let Some(key) = KEPT_KEYS.get(transaction.read(), &batch)? else { return Ok(()) };
    KEPT_KEYS.remove(transaction.store, &batch)?;
    SUBMISSIONS.remove(transaction.store, &key)
}

fn over(transaction: &Transaction<'_>, batch: BatchId, endings: u32) -> Result<Option<BatchRecord>, StoreError> {
    let record = BatchRecord::load(transaction.read(), batch)?;
    let is_over = |record: &BatchRecord| {
        matches!(record.progress.phase, BatchPhase::Ended | BatchPhase::Discarded) && record.progress.endings == endings
    };
    Ok(record.filter(is_over))
}

/// Removes one page of a batch's records. Returns `true` if none remain.
fn sweep<K: Key, V: serde::Serialize + serde::de::DeserializeOwned>(
    transaction: &mut Transaction<'_>,
    table: &Table<K, V>,
    batch: BatchId,
) -> Result<bool, StoreError> {
    let page = table.page(transaction.read(), &batch, None, REMOVED_AT_ONCE)?;
    transaction.work += page.len();
    for (key, _) in &page {
        table.remove(transaction.store, key)?;
    }
    Ok(page.len() < REMOVED_AT_ONCE)
}

fn sweep_messages(transaction: &mut Transaction<'_>, record: &BatchRecord) -> Result<bool, StoreError> {
    let page = MESSAGES.page(transaction.read(), &record.id, None, REMOVED_AT_ONCE)?;
    transaction.work += page.len();
    for (id, message) in &page {
        keys::unregister(transaction, &record.batch, *id, message)?;
        MESSAGES.remove(transaction.store, id)?;
    }
    Ok(page.len() < REMOVED_AT_ONCE)
}

fn sweep_dead(transaction: &mut Transaction<'_>, record: &BatchRecord) -> Result<bool, StoreError> {
    let prefix = (record.queue().clone(), record.batch.order);
    let page = DEAD.page(transaction.read(), &prefix, None, REMOVED_AT_ONCE)?;
    transaction.work += page.len();
    for (key, _) in &page {
        DEAD.remove(transaction.store, key)?;
    }
    if !page.is_empty() {
        transaction.change_load(record.queue(), |load| load.dead -= page.len() as u64)?;
    }
    Ok(page.len() < REMOVED_AT_ONCE)
}

fn sweep_deliveries(transaction: &mut Transaction<'_>, batch: BatchId) -> Result<bool, StoreError> {
    let page = DELIVERIES.page(transaction.read(), &batch, None, REMOVED_AT_ONCE)?;
    for (key, delivery) in &page {
        if let DeliveryPhase::Due(at) = delivery.phase {
            DUE_DELIVERIES.remove(transaction.store, &(at, key.0, key.1))?;
        }
        DELIVERIES.remove(transaction.store, key)?;
    }
    Ok(page.len() < REMOVED_AT_ONCE)
}

/// Deletes an ended batch at a client's request.
pub(crate) fn delete(transaction: &mut Transaction<'_>, batch: BatchId) -> Result<Applied, StoreError> {
    let progress = PROGRESS.get(transaction.read(), &batch)?;
    let Some(progress) = progress.filter(|progress| progress.phase != BatchPhase::Discarded) else {
        return Ok(Applied::Refused(Refusal::UnknownBatch));
    };
    if progress.phase != BatchPhase::Ended {
        return Ok(Applied::Refused(Refusal::NotOver));
    }
    remove(transaction, batch, progress.endings)?;
    Ok(Applied::Done)
}

/// Marks output files as deleted. They are generated from the results, which are removed with the last file.
pub(crate) fn delete_outputs(
    transaction: &mut Transaction<'_>,
    batch: BatchId,
    outputs: u8,
) -> Result<Applied, StoreError> {
    let Some(mut progress) = PROGRESS.get(transaction.read(), &batch)?.filter(Progress::is_visible) else {
        return Ok(Applied::Refused(Refusal::UnknownBatch));
    };
    if progress.phase != BatchPhase::Ended {
        return Ok(Applied::Refused(Refusal::NotOver));
    }
    progress.details.deleted_outputs |= outputs;
    PROGRESS.put(transaction.store, &batch, &progress)?;
    if progress.details.deleted_outputs == ALL_OUTPUTS {
        empty(transaction, batch, progress.endings)?;
    }
    Ok(Applied::Done)
}

/// Aborts an upload, releases its quota and removes its data.
pub(crate) fn discard(transaction: &mut Transaction<'_>, batch: BatchId) -> Result<(), StoreError> {
    let record = BatchRecord::load(transaction.read(), batch)?;
    let Some(mut record) = record.filter(|record| record.progress.phase == BatchPhase::Uploading) else {
        return Ok(());
    };
    let (waiting, tokens) = (u64::from(record.progress.waiting), record.progress.waiting_tokens);
    transaction.give_back(&record.batch, waiting, tokens)?;
    transaction.change_load(record.queue(), |load| {
        load.waiting -= waiting;
        load.open_batches -= 1;
    })?;
    OPEN_BATCHES.remove(transaction.store, &(record.queue().clone(), batch))?;
    record.progress.phase = BatchPhase::Discarded;
    record.progress.waiting = 0;
    record.progress.waiting_tokens = 0;
    record.save(transaction)?;
    remove(transaction, batch, record.progress.endings)
}

/// Returns whether a message's payload is still stored.
pub(crate) fn has_payload(transaction: &Transaction<'_>, id: MessageId) -> Result<bool, StoreError> {
    Ok(PAYLOADS.get(transaction.read(), &(id, 0))?.is_some())
}
