//! Accounts for a batch's cost, and enforces its maximum. Each call reserves its highest possible cost before it starts.

use tollgate_kv::StoreError;

use crate::batch::{Closed, Usage};
use crate::closing;
use crate::command::{Applied, Refusal};
use crate::ids::MessageId;
use crate::message::{CallResult, MessagePhase, Outcome};
use crate::planted::Planted;
use crate::transaction::{MessageRecord, Transaction};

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

    if others_micros == 0 && progress.closed.is_none() {
        progress.details.unaffordable_micros = Some(micros);
        record.of.save(transaction)?;
        closing::close(transaction, id.batch, Closed::Cancelled)?;
    }
    Ok(Applied::Refused(Refusal::OverMaxCost))
}

/// Releases a reported message's reservation, unless the call's cost is unknown. The caller counts the reported cost.
pub(crate) fn settle(record: &mut MessageRecord, result: &CallResult) {
    let reserved_micros = take_reservation(record);
    if let CallResult::Succeeded(call, _) | CallResult::Failed { call, .. } = result {
        let excess_micros = reserved_micros.saturating_sub(call.usage.cost_micros);
        charge(record, if call.details.is_cost_unknown { excess_micros } else { 0 });
    }
}

/// Counts an unsettled reservation as spent, because the provider may have processed the call. The amount is not stored
/// with the message, so [`bill_cancelled`] cannot release what the call did not use.
pub(crate) fn forfeit(record: &mut MessageRecord) {
    let reserved_micros = take_reservation(record);
    charge(record, reserved_micros);
}

/// Adds the usage of calls whose messages were cancelled while they ran. A repeated call counts once.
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
            && !Planted::CancelledCallsAreFree.is_made()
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
