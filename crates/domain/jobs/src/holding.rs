//! Takes a whole batch off the schedule for a while, and puts it back.

use tollgate_kv::StoreError;

use crate::batch::BatchPhase;
use crate::ids::BatchId;
use crate::planted::Planted;
use crate::ready;
use crate::tables::PROVIDER_BATCHES;
use crate::timer::Timer;
use crate::transaction::{BatchRecord, Transaction};

/// Number of consecutive postponements after which a batch is held.
const POSTPONED_IN_A_ROW: u32 = 16;

/// Maximum time to hold a batch after repeated postponements.
const LONGEST_HOLD_MS: i64 = 1_000;

/// How long a batch waits for one of its provider batches to end before it tries again.
pub(crate) const PROVIDER_HOLD_MS: i64 = 10_000;

/// Holds a batch after many consecutive postponements. Otherwise each waiting message would be leased only to be
/// requeued.
pub(crate) fn note_postponement(
    transaction: &mut Transaction<'_>,
    record: &mut BatchRecord,
    wait_ms: i64,
) -> Result<(), StoreError> {
    let progress = &mut record.progress;
    progress.postponed_in_a_row = progress.postponed_in_a_row.saturating_add(u32::from(wait_ms > 0));
    let is_held = progress.held_until_ms.is_some() || progress.phase != BatchPhase::Running;
    if wait_ms <= 0 || is_held || progress.postponed_in_a_row < POSTPONED_IN_A_ROW {
        return Ok(());
    }

    // Keep the hold short, because untried messages may match other limits. Provider batches can take a day to refund.
    let has_provider_batch = PROVIDER_BATCHES.first(transaction.read(), &record.id)?.is_some();
    let longest_ms = if has_provider_batch { PROVIDER_HOLD_MS } else { LONGEST_HOLD_MS };
    hold(transaction, record, wait_ms.min(longest_ms))
}

/// Holds a batch for `hold_ms`, replacing any current hold. The caller saves the record.
pub(crate) fn hold(
    transaction: &mut Transaction<'_>,
    record: &mut BatchRecord,
    hold_ms: i64,
) -> Result<(), StoreError> {
    record.progress.held_until_ms = Some(transaction.time.now_ms.saturating_add(hold_ms));
    if !Planted::HoldsNeverEnd.is_made() {
        transaction.after(hold_ms, &Timer::Release(record.id))?;
    }
    let since_ms = ready::close_lines(transaction, &record.batch)?;
    record.progress.lined_up_ms = since_ms.or(record.progress.lined_up_ms);
    Ok(())
}

/// Releases a batch, unless a later hold has replaced the one that set the timer.
pub(crate) fn release_if_due(transaction: &mut Transaction<'_>, batch: BatchId) -> Result<(), StoreError> {
    let Some(mut record) = BatchRecord::load(transaction.read(), batch)? else { return Ok(()) };
    if record.progress.held_until_ms.is_some_and(|until_ms| until_ms > transaction.time.now_ms) {
        return Ok(());
    }
    release(transaction, &mut record)
}

/// Releases and saves a batch.
pub(crate) fn release(transaction: &mut Transaction<'_>, record: &mut BatchRecord) -> Result<(), StoreError> {
    record.progress.held_until_ms = None;
    if record.progress.phase == BatchPhase::Running {
        ready::open_ready_lines(transaction, record)?;
    }

    // Save an ended batch too, because it can run again.
    record.save(transaction)
}
