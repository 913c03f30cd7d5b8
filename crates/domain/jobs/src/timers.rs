//! Fires due timers and lists due webhook deliveries.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use tollgate_kv::{Read, StoreError};

use crate::command::Applied;
use crate::ids::BatchId;
use crate::tables::{BATCHES, DUE_DELIVERIES, TIMERS};
use crate::timer::{Timer, TimerKey};
use crate::transaction::Transaction;
use crate::{
    closing, files, holding, keys, leasing, provider_batching, resuming, retention, submitting, trouble, workers,
};

/// Maximum timers and records that one log entry processes, which bounds its apply time.
const WORK_AT_ONCE: usize = 1_000;

/// Fires the timers that are due.
pub(crate) fn tick(transaction: &mut Transaction<'_>) -> Result<Applied, StoreError> {
    while transaction.work < WORK_AT_ONCE {
        // Timers set by this entry wait for the next one.
        let (now_ms, index) = (transaction.time.now_ms, transaction.index);
        let due = first(transaction.read())?.filter(|((at, set_by, _), _)| *at <= now_ms && *set_by < index);
        let Some((key, timer)) = due else { break };
        TIMERS.remove(transaction.store, &key)?;
        transaction.work += 1;
        serve(transaction, timer)?;
    }
    let finalized = std::mem::take(&mut transaction.finalized);
    Ok(if finalized.is_empty() { Applied::Done } else { Applied::Finalized(finalized) })
}

fn serve(transaction: &mut Transaction<'_>, timer: Timer) -> Result<(), StoreError> {
    match timer {
        Timer::Wake(message) => leasing::wake(transaction, message),
        Timer::Release(batch) => holding::release_if_due(transaction, batch),
        Timer::WorkerLate(worker) => workers::check_worker(transaction, worker),
        Timer::AgeFile(file) => files::age(transaction, file),
        Timer::RemoveFile(file) => files::remove(transaction, file),
        Timer::ForgetWorker(worker) => workers::forget(transaction, worker),
        Timer::Expire(batch) => closing::expire(transaction, batch),
        Timer::Finalize(batch) => closing::finalize(transaction, batch),
        Timer::Abandon(batch) => submitting::abandon(transaction, batch),
        Timer::ForgetKey(queue, key) => retention::age_key(transaction, &(queue, key)),
        Timer::LeaveKey(message) => keys::continue_leaving(transaction, message),
        Timer::LeaveKeys(batch, after) => keys::leave_all(transaction, batch, after),
        Timer::Empty(batch, endings) => retention::empty(transaction, batch, endings),
        Timer::Remove(batch, endings) => retention::remove(transaction, batch, endings),
        Timer::Restage(queue) => resuming::restage_until_done(transaction, &queue),
        Timer::ClearTrouble(queue, after) => trouble::clear_queue(transaction, &queue, Some(after)),
        Timer::ProviderBatch(id) => provider_batching::check(transaction, id),
    }
}

fn first(store: &dyn Read) -> Result<Option<(TimerKey, Timer)>, StoreError> {
    let mut found = None;
    TIMERS.scan(store, &(), None, |key, timer| {
        found = Some((key, timer));
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Returns when the next [`Tick`](crate::Change::Tick) is due, on the group's clock.
///
/// # Errors
/// See [`StoreError`].
pub fn next_timer(store: &dyn Read) -> Result<Option<i64>, StoreError> {
    Ok(first(store)?.map(|((at, ..), _)| at))
}

/// A delivery that is due.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct DueDelivery {
    /// The batch.
    pub batch: BatchId,
    /// Which ending of the batch the webhook reports.
    pub ending: u32,
    /// The receiver's URL, without its query.
    pub receiver: String,
    /// The receiver's scheme, host and port.
    pub origin: String,
}

/// Maximum number of deliveries that one query scans.
const EXAMINED_AT_ONCE: usize = 10_000;

/// Lists up to `most` due deliveries, excluding the receiver URLs and origins in `without`.
///
/// # Errors
/// See [`StoreError`].
pub fn due_deliveries(
    store: &dyn Read,
    now_ms: i64,
    most: usize,
    without: &BTreeSet<String>,
) -> Result<Vec<DueDelivery>, StoreError> {
    let mut all = Vec::new();
    DUE_DELIVERIES.scan(store, &(), None, |(at, batch, ending), ()| {
        if at > now_ms || all.len() == EXAMINED_AT_ONCE {
            return ControlFlow::Break(());
        }
        all.push((batch, ending));
        ControlFlow::Continue(())
    })?;

    let mut due = Vec::new();
    for (batch, ending) in all {
        if due.len() == most {
            break;
        }
        let webhook = BATCHES.get(store, &batch)?.and_then(|batch| batch.submitted.webhook);
        due.extend(webhook.map(|webhook| DueDelivery {
            batch,
            ending,
            receiver: webhook.receiver().to_owned(),
            origin: webhook.origin().to_owned(),
        }));
        due.pop_if(|due| without.contains(&due.receiver) || without.contains(&due.origin));
    }
    Ok(due)
}
