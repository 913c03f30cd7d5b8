//! Runs messages that share an ordering key one at a time, in submission order.
//!
//! One message *holds* each key in use. When the scheduler picks a message, the key goes to the earliest open message,
//! even if that one is delayed or has a lower priority. Any other message is *parked* until the holder ends.

use tollgate_kv::StoreError;

use crate::batch::{Batch, BatchPhase, NewBatch};
use crate::ids::{BatchId, MessageId, QueueName};
use crate::message::{Message, MessagePhase};
use crate::planted::Planted;
use crate::ready;
use crate::tables::{HELD, KEY_ORDER, KEYS, MESSAGES, PARKED, PROGRESS};
use crate::timer::Timer;
use crate::transaction::{BatchRecord, MessageRecord, Transaction};

/// Maximum number of ended messages that one search for the next holder skips.
const PASSED_OVER: usize = 500;

/// Scopes a message's ordering key to its queue and tenant.
pub(crate) fn name(batch: &Batch, key: &str) -> (QueueName, String) {
    let NewBatch { queue, tenant, .. } = &batch.submitted;
    (queue.clone(), format!("{}:{tenant}{key}", tenant.len()))
}

/// Returns a message's place among those with its ordering key.
pub(crate) fn place(batch: &Batch, id: MessageId, message: &Message) -> (QueueName, String, u64, u32) {
    let (queue, key) = name(batch, &message.key);
    (queue, key, batch.order, id.index)
}

/// Adds an open message to the order of its key, if it has one.
pub(crate) fn register(
    transaction: &mut Transaction<'_>,
    batch: &Batch,
    id: MessageId,
    message: &Message,
) -> Result<(), StoreError> {
    if message.key.is_empty() || !transaction.is_extended {
        return Ok(());
    }
    KEY_ORDER.put(transaction.store, &place(batch, id, message), &id.batch)
}

/// Removes a message from the order of its key, if it has one.
pub(crate) fn unregister(
    transaction: &mut Transaction<'_>,
    batch: &Batch,
    id: MessageId,
    message: &Message,
) -> Result<(), StoreError> {
    if message.key.is_empty() {
        return Ok(());
    }
    KEY_ORDER.remove(transaction.store, &place(batch, id, message))
}

/// Returns whether a ready message may run. Parks the message if another one holds its ordering key.
pub(crate) fn enter(transaction: &mut Transaction<'_>, record: &MessageRecord) -> Result<bool, StoreError> {
    if record.message.key.is_empty() || Planted::KeysRunTogether.is_made() {
        return Ok(true);
    }
    let name = name(&record.of.batch, &record.message.key);
    let is_ordered = transaction.is_extended && !Planted::KeysFollowPriority.is_made();
    if is_ordered && !pass_to_earliest(transaction, &name, record)? {
        defer(transaction, record)?;
        return Ok(false);
    }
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

/// Gives a key to its earliest open message. Returns `false` if the search must continue in a later log entry.
fn pass_to_earliest(
    transaction: &mut Transaction<'_>,
    name: &(QueueName, String),
    picked: &MessageRecord,
) -> Result<bool, StoreError> {
    // Messages that were submitted under the base rules are registered here.
    register(transaction, &picked.of.batch, picked.id, &picked.message)?;
    let holder = KEYS.get(transaction.read(), name)?;
    if let Some(id) = holder.filter(|id| *id != picked.id) {
        // A leased holder keeps the key, and an ended one has a timer that passes it on.
        let waits =
            |holder: &MessageRecord| holder.is_open() && !matches!(holder.message.phase, MessagePhase::Leased(_));
        let Some(holder) = MessageRecord::load(transaction.read(), id)?.filter(waits) else { return Ok(true) };
        register(transaction, &holder.of.batch, id, &holder.message)?;
    }

    let Some(first) = earliest(transaction, name)? else { return Ok(false) };
    if holder == Some(first.id) {
        return Ok(true);
    }
    if let Some(holder) = holder {
        HELD.remove(transaction.store, &holder)?;
    }
    hold(transaction, name, first.id)?;
    let place = place(&first.of.batch, first.id, &first.message);
    if PARKED.get(transaction.read(), &place)?.is_some() {
        PARKED.remove(transaction.store, &place)?;
        defer(transaction, &first)?;
    }
    Ok(true)
}

/// Finds a key's first message in a running batch. Returns `None` after too many closed batches.
fn earliest(
    transaction: &mut Transaction<'_>,
    name: &(QueueName, String),
) -> Result<Option<MessageRecord>, StoreError> {
    let (mut after, mut removed) = (None, 0);
    while removed < PASSED_OVER {
        let Some((place, batch)) = KEY_ORDER.page(transaction.read(), name, after.as_ref(), 1)?.pop() else { break };
        match PROGRESS.get(transaction.read(), &batch)?.map(|progress| progress.phase) {
            Some(BatchPhase::Running) => return MessageRecord::load(transaction.read(), batch.message(place.3)),
            // An upload may be abandoned, so it must not block other batches.
            Some(BatchPhase::Uploading) => {}
            _ => {
                KEY_ORDER.remove(transaction.store, &place)?;
                removed += 1;
            }
        }
        after = Some((place.0, place.1, place.2, u32::MAX));
    }
    Ok(None)
}

/// Makes a message ready at the next tick. The schedule must not change while a lease is being served.
fn defer(transaction: &mut Transaction<'_>, record: &MessageRecord) -> Result<(), StoreError> {
    let message = Message { phase: MessagePhase::Delayed(transaction.time.now_ms), ..record.message.clone() };
    MESSAGES.put(transaction.store, &record.id, &message)?;
    transaction.after(0, &Timer::Wake(record.id))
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

/// Continues releasing a message's key, unless the message was redriven or resumed meanwhile.
pub(crate) fn continue_leaving(transaction: &mut Transaction<'_>, id: MessageId) -> Result<(), StoreError> {
    let is_open = MessageRecord::load(transaction.read(), id)?.is_some_and(|record| record.is_open());
    if is_open && transaction.is_extended { Ok(()) } else { leave(transaction, id) }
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
    if BatchRecord::load(transaction.read(), batch)?.is_none_or(|record| record.progress.closed.is_none()) {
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
