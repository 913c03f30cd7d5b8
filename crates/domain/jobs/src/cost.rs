//! Accounts for a batch's cost, and enforces its maximum. Each call reserves its highest possible cost before it starts.
//!
//! # Invariants
//!
//! - An attempt is billed by its first report, even if that comes after its lease has ended.

use tollgate_kv::{Read, StoreError};

use crate::batch::{Closed, Usage};
use crate::closing;
use crate::command::{Applied, Refusal};
use crate::ids::{BatchId, MessageId, WorkerId};
use crate::message::{CallResult, CallSummary, MessagePhase, Outcome, Report};
use crate::planted::Planted;
use crate::provider_views::is_member;
use crate::tables::{UNREPORTED, Unreported, WORKERS};
use crate::transaction::{MessageRecord, Transaction};

/// Maximum number of unreported attempts that one reservation examines.
const EXAMINED_AT_ONCE: usize = 1_000;

/// Raises a leased message's reservation to `micros`. Stops the batch if no call in flight can free any budget.
pub(crate) fn reserve(
    transaction: &mut Transaction<'_>,
    id: MessageId,
    lease: u64,
    micros: u64,
) -> Result<Applied, StoreError> {
    let Some(mut record) = MessageRecord::leased(transaction.read(), id, lease)? else {
        return Ok(Applied::Refused(Refusal::StaleLease));
    };
    let (own_micros, progress) = (record.message.state.reserved_micros, &mut record.of.progress);
    let Some(max_micros) = progress.details.max_cost_micros.filter(|_| micros > own_micros) else {
        return Ok(Applied::Done);
    };

    let others_micros = progress.state.reserved_micros - own_micros;
    let in_flight_micros = if Planted::ReservationsIgnored.is_made() { 0 } else { others_micros };
    let charges = [progress.usage.cost_micros, progress.state.unreported_micros, in_flight_micros, micros];
    if charges.into_iter().try_fold(max_micros, u64::checked_sub).is_some() {
        progress.state.reserved_micros = others_micros + micros;
        record.message.state.reserved_micros = micros;
        record.save(transaction)?;
        return Ok(Applied::Done);
    }

    if others_micros == 0 && progress.closed.is_none() && !expects_report(transaction.read(), id.batch)? {
        progress.details.unaffordable_micros = Some(micros);
        record.of.save(transaction)?;
        closing::close(transaction, id.batch, Closed::Cancelled)?;
    }
    Ok(Applied::Refused(Refusal::OverMaxCost))
}

/// Returns whether a call is still running, although its message was cancelled or has lost its lease.
fn expects_report(store: &dyn Read, batch: BatchId) -> Result<bool, StoreError> {
    for ((message, lease), Unreported { worker, micros }) in UNREPORTED.page(store, &batch, None, EXAMINED_AT_ONCE)? {
        let is_running = match worker {
            WorkerId::PROVIDER => is_member(store, message, lease)?,
            worker => WORKERS.get(store, &worker)?.is_some(),
        };
        if is_running && micros > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Bills the attempt of a leased message, and releases its reservation unless the cost is unknown.
pub(crate) fn settle(transaction: &Transaction<'_>, record: &mut MessageRecord, result: &CallResult) {
    let reserved_micros = take_reservation(record);
    let Some(call) = result.call() else { return };
    if transaction.is_itemized && !(Planted::RetriedCallsAreFree.is_made() && is_retried(result)) {
        bill(record, call);
    }
    keep_unknown(record, call, reserved_micros);
}

fn is_retried(result: &CallResult) -> bool {
    matches!(result, CallResult::Failed { retry_in_ms: Some(_), .. })
}

/// Like [`settle`], for a report that comes after its lease has ended.
pub(crate) fn settle_late(transaction: &mut Transaction<'_>, report: &Report) -> Result<(), StoreError> {
    let key = (report.message, report.lease);
    let Some(unreported) = UNREPORTED.get(transaction.read(), &key)? else { return Ok(()) };
    let Some(mut record) = MessageRecord::load(transaction.read(), report.message)? else { return Ok(()) };
    if !Planted::LateCallsBilledTwice.is_made() {
        UNREPORTED.remove(transaction.store, &key)?;
    }

    let state = &mut record.of.progress.state;
    state.unreported_micros = state.unreported_micros.saturating_sub(unreported.micros);
    if let Some(call) = report.result.call().filter(|_| !Planted::CancelledCallsAreFree.is_made()) {
        bill(&mut record, call);
        keep_unknown(&mut record, call, unreported.micros);
        if let MessagePhase::Ended(end) = &mut record.message.phase
            && end.outcome != Outcome::Succeeded
            && end.call.usage == Usage::default()
        {
            end.call.usage = call.usage;
        }
    }
    record.save(transaction)
}

/// Remembers the attempt of a message whose lease is about to end without a report.
pub(crate) fn await_report(transaction: &mut Transaction<'_>, record: &MessageRecord) -> Result<(), StoreError> {
    match record.message.phase {
        MessagePhase::Leased(lease) if transaction.is_itemized => {
            let unreported = Unreported { worker: lease.worker, micros: record.message.state.reserved_micros };
            UNREPORTED.put(transaction.store, &(record.id, lease.token), &unreported)
        }
        _ => Ok(()),
    }
}

/// Counts an unsettled reservation towards the maximum, because the provider may have processed the call.
pub(crate) fn forfeit(record: &mut MessageRecord) {
    let reserved_micros = take_reservation(record);
    charge(record, reserved_micros);
}

fn bill(record: &mut MessageRecord, call: &CallSummary) {
    let progress = &mut record.of.progress;
    progress.usage.add(call.usage);
    if call.details.is_cost_unknown {
        progress.state.estimated_micros = progress.state.estimated_micros.saturating_add(call.usage.cost_micros);
    }
}

/// Keeps the rest of a reservation if the call's cost is only an estimate.
fn keep_unknown(record: &mut MessageRecord, call: &CallSummary, reserved_micros: u64) {
    if call.details.is_cost_unknown {
        charge(record, reserved_micros.saturating_sub(call.usage.cost_micros));
    }
}

/// Adds the usage of calls whose messages were cancelled while they ran, as logs under the extended rules have it.
pub(crate) fn bill_cancelled(
    transaction: &mut Transaction<'_>,
    calls: &[(MessageId, Usage)],
) -> Result<(), StoreError> {
    for (id, usage) in calls {
        let Some(mut record) = MessageRecord::load(transaction.read(), *id)? else { continue };
        if let MessagePhase::Ended(end) = &mut record.message.phase
            && end.outcome == Outcome::Cancelled
            && record.message.state.is_withdrawn
            && end.call.usage == Usage::default()
        {
            end.call.usage = *usage;
            let progress = &mut record.of.progress;
            progress.usage.add(*usage);

            // The cancellation has already counted the call's worst case towards the maximum.
            if progress.details.max_cost_micros.is_some() {
                progress.state.unreported_micros = progress.state.unreported_micros.saturating_sub(usage.cost_micros);
            }
            record.save(transaction)?;
        }
    }
    Ok(())
}

/// Counts a cost that the batch's usage omits towards the maximum.
pub(crate) fn charge(record: &mut MessageRecord, micros: u64) {
    let state = &mut record.of.progress.state;
    state.unreported_micros = state.unreported_micros.saturating_add(micros);
}

fn take_reservation(record: &mut MessageRecord) -> u64 {
    let micros = std::mem::take(&mut record.message.state.reserved_micros);
    record.of.progress.state.reserved_micros -= micros;
    micros
}
