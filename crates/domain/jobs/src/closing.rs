//! Completes, cancels and expires messages and batches.

use tollgate_kv::StoreError;

use crate::batch::{BatchPhase, Closed, Progress};
use crate::command::{Applied, Refusal};
use crate::ids::{BatchId, MessageId};
use crate::message::{CallSummary, End, MessagePhase, Outcome};
use crate::planted::Planted;
use crate::queue::Queue;
use crate::tables::{
    DEAD, DELIVERIES, DUE_DELIVERIES, DeadLetter, HELD, LEASED, OPEN_BATCHES, OPTIONS, PROGRESS, QUEUES,
};
use crate::timer::Timer;
use crate::transaction::{BatchRecord, MessageRecord, Transaction};
use crate::webhook::{Delivery, DeliveryPhase};
use crate::{cost, keys, ready, trouble};

/// Moves a message to its final state.
pub(crate) fn end(
    transaction: &mut Transaction<'_>,
    mut record: MessageRecord,
    outcome: Outcome,
    call: CallSummary,
) -> Result<(), StoreError> {
    let is_leased = matches!(record.message.phase, MessagePhase::Leased(_));
    debug_assert!(record.is_open(), "{} has ended already", record.id);
    release(transaction, &mut record)?;
    keys::unregister(transaction, &record.of.batch, record.id, &record.message)?;
    keys::leave(transaction, record.id)?;

    // Update the batch, queue and tenant counters.
    let (id, tokens) = (record.id, record.message.tokens);
    let progress = &mut record.of.progress;
    if is_leased {
        progress.leased -= 1;
    } else {
        progress.waiting -= 1;
        progress.waiting_tokens -= u64::from(tokens);
    }
    count(progress, outcome, 1);
    if !transaction.is_itemized {
        progress.usage.add(call.usage);
    }
    progress.details.count(call.details, outcome == Outcome::Succeeded);
    if !call.provider.is_empty() {
        *progress.by_provider.entry(call.provider.clone()).or_default() += 1;
    }
    transaction.give_back(&record.of.batch, 1, u64::from(tokens))?;
    transaction.change_load(record.of.queue(), |load| {
        *if is_leased { &mut load.leased } else { &mut load.waiting } -= 1;
        load.dead += u64::from(outcome == Outcome::Failed);
    })?;

    if outcome == Outcome::Failed {
        let letter = DeadLetter { batch: id.batch, class: call.class.clone() };
        DEAD.put(transaction.store, &(record.of.queue().clone(), record.of.batch.order, id.index), &letter)?;
    }
    record.message.phase = MessagePhase::Ended(Box::new(End { outcome, unix_ms: transaction.time.unix_ms, call }));
    if outcome != Outcome::Failed || !Planted::FailuresHoldBatchesUp.is_made() {
        end_if_over(transaction, &mut record.of)?;
    }
    record.save(transaction)
}

/// Releases the message's lease, if it has one.
pub(crate) fn release(transaction: &mut Transaction<'_>, record: &mut MessageRecord) -> Result<(), StoreError> {
    cost::forfeit(record);
    match record.message.phase {
        MessagePhase::Leased(lease) => LEASED.remove(transaction.store, &(lease.worker, record.id)),
        MessagePhase::Waiting | MessagePhase::Delayed(_) | MessagePhase::Ended(_) => Ok(()),
    }
}

fn count(progress: &mut Progress, outcome: Outcome, messages: u32) {
    *match outcome {
        Outcome::Succeeded => &mut progress.ended.succeeded,
        Outcome::Failed => &mut progress.ended.failed,
        Outcome::Cancelled => &mut progress.ended.cancelled,
        Outcome::Expired => &mut progress.ended.expired,
    } += messages;
}

/// If all messages have ended, schedules the batch's finalization and webhook in the current log entry.
pub(crate) fn end_if_over(transaction: &mut Transaction<'_>, record: &mut BatchRecord) -> Result<(), StoreError> {
    let progress = &mut record.progress;
    if progress.waiting > 0
        || progress.leased > 0
        || !matches!(progress.phase, BatchPhase::Running | BatchPhase::Closing)
    {
        return Ok(());
    }

    note_retention(transaction, record)?;
    trouble::clear(transaction, record)?;
    let progress = &mut record.progress;
    progress.phase = BatchPhase::Finalizing;
    progress.endings += 1;
    transaction.after(0, &Timer::Finalize(record.id))?;
    let is_untold = progress.closed.is_some() && Planted::CancelledWithoutNews.is_made();
    let webhook = record.batch.submitted.webhook.as_ref().filter(|_| !is_untold);
    if webhook.is_some_and(|webhook| webhook.wants(progress)) {
        let due_ms = transaction.time.now_ms;
        let ended_unix_ms = Some(transaction.time.unix_ms);
        let ended = Progress { phase: BatchPhase::Ended, ended_unix_ms, ..progress.clone() };
        let delivery = Delivery { ended, attempts: 0, phase: DeliveryPhase::Due(due_ms), note: String::new() };
        DELIVERIES.put(transaction.store, &(record.id, progress.endings), &delivery)?;
        DUE_DELIVERIES.put(transaction.store, &(due_ms, record.id, progress.endings), &())?;
    }
    Ok(())
}

/// Copies the queue's retention settings to the batch, if the queue still exists. The batch's own take precedence.
fn note_retention(transaction: &Transaction<'_>, record: &mut BatchRecord) -> Result<(), StoreError> {
    if let Some(Queue { settings, .. }) = QUEUES.get(transaction.read(), record.queue())? {
        let own_ms = OPTIONS.get(transaction.read(), &record.id)?.and_then(|options| options.keep_results_ms);
        let results_ms = own_ms.unwrap_or(settings.keep_results_ms);
        record.progress.keep_ms = (results_ms, settings.keep_counts_ms.max(results_ms));
    }
    Ok(())
}

/// Marks a batch as ended and starts its retention timers.
pub(crate) fn finalize(transaction: &mut Transaction<'_>, batch: BatchId) -> Result<(), StoreError> {
    let Some(mut record) = BatchRecord::load(transaction.read(), batch)? else { return Ok(()) };
    if record.progress.phase != BatchPhase::Finalizing {
        return Ok(());
    }

    record.progress.phase = BatchPhase::Ended;
    record.progress.ended_unix_ms = Some(transaction.time.unix_ms);
    transaction.finalized.push((record.queue().clone(), record.progress.closed));
    OPEN_BATCHES.remove(transaction.store, &(record.queue().clone(), batch))?;
    transaction.change_load(record.queue(), |load| load.open_batches -= 1)?;
    // The batch is still scheduled if no lease was requested since its last messages were cancelled.
    ready::close_lines(transaction, &record.batch)?;
    let Progress { endings, keep_ms: (results_ms, counts_ms), .. } = record.progress;
    transaction.after(results_ms, &Timer::Empty(batch, endings))?;
    transaction.after(counts_ms, &Timer::Remove(batch, endings))?;
    record.save(transaction)
}

/// Returns a batch to the running phase, from which it will end again. The caller saves the record.
pub(crate) fn reopen(transaction: &mut Transaction<'_>, record: &mut BatchRecord) -> Result<(), StoreError> {
    if record.progress.phase == BatchPhase::Ended {
        OPEN_BATCHES.put(transaction.store, &(record.queue().clone(), record.id), &())?;
        transaction.change_load(record.queue(), |load| load.open_batches += 1)?;
    }
    record.progress.phase = BatchPhase::Running;
    record.progress.ended_unix_ms = None;
    record.progress.details.deleted_outputs = 0;
    Ok(())
}

/// Sets or replaces a batch's expiry. The caller saves the record.
pub(crate) fn expire_in(
    transaction: &mut Transaction<'_>,
    record: &mut BatchRecord,
    wait_ms: i64,
) -> Result<(), StoreError> {
    if transaction.is_extended {
        record.progress.state.expires_ms = Some(transaction.time.now_ms.saturating_add(wait_ms));
        record.progress.details.expires_unix_ms = Some(transaction.time.unix_ms.saturating_add(wait_ms));
    }
    transaction.after(wait_ms, &Timer::Expire(record.id))
}

/// Expires a batch, unless its expiry was postponed after the timer was set.
pub(crate) fn expire(transaction: &mut Transaction<'_>, batch: BatchId) -> Result<(), StoreError> {
    let expires_ms = PROGRESS.get(transaction.read(), &batch)?.and_then(|progress| progress.state.expires_ms);
    if expires_ms.is_some_and(|at_ms| at_ms > transaction.time.now_ms) && !Planted::ResumeKeepsExpiry.is_made() {
        return Ok(());
    }
    close(transaction, batch, Closed::Expired).map(drop)
}

/// Closes a batch. Its waiting messages end implicitly, without a write to each.
pub(crate) fn close(transaction: &mut Transaction<'_>, batch: BatchId, closed: Closed) -> Result<Applied, StoreError> {
    let Some(mut record) = BatchRecord::load(transaction.read(), batch)? else {
        return Ok(Applied::Refused(Refusal::UnknownBatch));
    };
    if record.progress.phase != BatchPhase::Running {
        return Ok(Applied::Done);
    }

    ready::close_lines(transaction, &record.batch)?;
    note_retention(transaction, &mut record)?;
    trouble::clear(transaction, &mut record)?;
    let progress = &mut record.progress;
    let (waiting, tokens) = (std::mem::take(&mut progress.waiting), std::mem::take(&mut progress.waiting_tokens));
    count(progress, closed.into(), waiting);
    progress.closed = Some(closed);
    progress.closed_unix_ms = Some(transaction.time.unix_ms);
    progress.phase = BatchPhase::Closing;
    transaction.give_back(&record.batch, u64::from(waiting), tokens)?;
    transaction.change_load(record.queue(), |load| load.waiting -= u64::from(waiting))?;
    if HELD.first(transaction.read(), &batch)?.is_some() {
        transaction.after(0, &Timer::LeaveKeys(batch, None))?;
    }
    end_if_over(transaction, &mut record)?;
    record.save(transaction)?;
    Ok(Applied::Done)
}

/// Cancels a message. If it is leased, only the cost of the worker's report will count.
pub(crate) fn cancel_message(transaction: &mut Transaction<'_>, id: MessageId) -> Result<Applied, StoreError> {
    let Some(mut record) = MessageRecord::load(transaction.read(), id)? else {
        return Ok(Applied::Refused(Refusal::UnknownMessage));
    };
    record.message.state.is_withdrawn = transaction.is_extended;
    if record.is_open() {
        cost::await_report(transaction, &record)?;
        end(transaction, record, Outcome::Cancelled, CallSummary::default())?;
    } else if transaction.is_extended {
        // The mark keeps the message from running if its batch is resumed.
        record.save(transaction)?;
    }
    Ok(Applied::Done)
}
