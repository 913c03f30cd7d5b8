//! Runs messages that share an ordering key sequentially.

use tollgate_kv::StoreError;

use crate::batch::{Batch, NewBatch};
use crate::ids::{BatchId, MessageId, QueueName};
use crate::message::MessagePhase;
use crate::planted::Planted;
use crate::ready;
use crate::tables::{HELD, KEYS, MESSAGES, PARKED};
use crate::timer::Timer;
use crate::transaction::{BatchRecord, MessageRecord, Transaction};

/// Maximum number of parked but already ended messages that one log entry skips.
const PASSED_OVER: usize = 500;

/// Scopes a message's ordering key to its queue and tenant.
pub(crate) fn name(batch: &Batch, key: &str) -> (QueueName, String) {
    let NewBatch { queue, tenant, .. } = &batch.submitted;
    (queue.clone(), format!("{}:{tenant}{key}", tenant.len()))
}

/// Returns whether a ready message may run. Parks the message if another one holds its ordering key.
pub(crate) fn enter(transaction: &mut Transaction<'_>, record: &MessageRecord) -> Result<bool, StoreError> {
    if record.message.key.is_empty() || Planted::KeysRunTogether.is_made() {
        return Ok(true);
    }
    let name = name(&record.of.batch, &record.message.key);
    match KEYS.get(transaction.read(), &name)? {
        Some(holder) if holder == record.id => Ok(true),
        Some(_) => {
            let place = (name.0, name.1, record.of.batch.order, record.id.index);
            PARKED.put(transaction.store, &place, &record.id.batch)?;
            Ok(false)
        }
        None => {
            hold(transaction, &name, record.id)?;
            Ok(true)
        }
    }
}

fn hold(transaction: &mut Transaction<'_>, name: &(QueueName, String), id: MessageId) -> Result<(), StoreError> {
    KEYS.put(transaction.store, name, &id)?;
    HELD.put(transaction.store, &id, name)
}

/// Releases the message's key, if it holds it, and makes the next message ready.
pub(crate) fn leave(transaction: &mut Transaction<'_>, id: MessageId) -> Result<(), StoreError> {
    let Some(name) = HELD.get(transaction.read(), &id)? else { return Ok(()) };
    for _ in 0..PASSED_OVER {
        let Some((place, batch)) = PARKED.first(transaction.read(), &name)? else {
            KEYS.remove(transaction.store, &name)?;
            return HELD.remove(transaction.store, &id);
        };

        PARKED.remove(transaction.store, &place)?;
        transaction.work += 1;
        let next = batch.message(place.3);
        if let Some(record) = waiting(transaction, next)? {
            HELD.remove(transaction.store, &id)?;
            hold(transaction, &name, next)?;
            ready::stage(transaction, next, &record.message)?;
            return ready::open_lines(transaction, &record.of, ready::bit(record.message.priority));
        }
    }

    // This message holds the key until a later log entry has skipped the remaining ended messages.
    transaction.after(0, &Timer::LeaveKey(id))
}

fn waiting(transaction: &Transaction<'_>, id: MessageId) -> Result<Option<MessageRecord>, StoreError> {
    let record = MessageRecord::load(transaction.read(), id)?;
    let waits =
        |record: &MessageRecord| record.message.phase == MessagePhase::Waiting && record.of.progress.closed.is_none();
    Ok(record.filter(waits))
}

/// Incrementally releases the keys of a closed batch's messages, except leased ones.
pub(crate) fn leave_all(
    transaction: &mut Transaction<'_>,
    batch: BatchId,
    after: Option<u32>,
) -> Result<(), StoreError> {
    if BatchRecord::load(transaction.read(), batch)?.is_none() {
        return Ok(());
    }
    let after = after.map(|index| batch.message(index));
    let held = HELD.page(transaction.read(), &batch, after.as_ref(), PASSED_OVER)?;
    let last = held.last().filter(|_| held.len() == PASSED_OVER).map(|(id, _)| id.index);
    transaction.work += held.len();
    for (id, _) in held {
        let is_leased = MESSAGES
            .get(transaction.read(), &id)?
            .is_some_and(|message| matches!(message.phase, MessagePhase::Leased(_)));
        if !is_leased {
            leave(transaction, id)?;
        }
    }
    last.map_or(Ok(()), |last| transaction.after(0, &Timer::LeaveKeys(batch, Some(last))))
}
