//! Workers of queues, as far as the group knows them.

use tollgate_kv::StoreError;

use crate::closing;
use crate::command::{Applied, Refusal, WorkerBeat};
use crate::ids::{QueueName, WorkerId};
use crate::leasing::{put_back, settings};
use crate::message::{CallSummary, Outcome};
use crate::planted::Planted;
use crate::queue::{Queue, Workers};
use crate::tables::{ENDED_WORKERS, LEASED, QUEUES, WORKER_LOGS, WORKERS, WorkerLease};
use crate::timer::Timer;
use crate::transaction::{MessageRecord, Transaction};

/// A worker that was not heard for so long has died, or cannot reach the group.
pub const WORKER_LEASE_MS: i64 = 60_000;

/// The most workers of a queue.
const MAX_WORKERS: u32 = 1_024;

/// Messages of a worker that one entry takes back.
const TAKEN_BACK_AT_ONCE: usize = 500;

/// Lines of a worker's log that are kept: the latest.
const LOG_LINES: usize = 100;

/// A worker is known for so long after its end.
const MEMORY_MS: i64 = 60 * 60 * 1_000;

/// A worker is alive. Returns what is known of it; `None` if it may have no messages, since it was dismissed or has said that it ended.
pub(crate) fn hear(
    transaction: &mut Transaction<'_>,
    queue: &QueueName,
    worker: WorkerId,
) -> Result<Option<WorkerLease>, StoreError> {
    if ENDED_WORKERS.get(transaction.read(), &worker)?.is_some() {
        return Ok(None);
    }
    let known = WORKERS.get(transaction.read(), &worker)?;
    let lease = WorkerLease {
        queue: queue.clone(),
        until_ms: transaction.time.now_ms + WORKER_LEASE_MS,
        heard_unix_ms: transaction.time.unix_ms,
        is_dismissed: known.as_ref().is_some_and(|known| known.is_dismissed),
        last_request: known.as_ref().map(|known| known.last_request).unwrap_or_default(),
    };
    WORKERS.put(transaction.store, &worker, &lease)?;
    if known.is_none() {
        transaction.after(WORKER_LEASE_MS, &Timer::WorkerLate(worker))?;
    }
    Ok(Some(lease).filter(|lease| !lease.is_dismissed))
}

/// Workers are alive, and tell what they did. One that was given up is known again, without the messages that it had.
pub(crate) fn heartbeat(transaction: &mut Transaction<'_>, beats: &[WorkerBeat]) -> Result<Applied, StoreError> {
    for WorkerBeat { worker, queue, log } in beats {
        hear(transaction, queue, *worker)?;
        if !log.is_empty() {
            let mut lines = WORKER_LOGS.get(transaction.read(), worker)?.unwrap_or_default();
            lines.extend_from_slice(log);
            lines.drain(..lines.len().saturating_sub(LOG_LINES));
            WORKER_LOGS.put(transaction.store, worker, &lines)?;
        }
    }
    Ok(Applied::Done)
}

/// Takes back what a worker has, if it was not heard in time.
pub(crate) fn check_worker(transaction: &mut Transaction<'_>, worker: WorkerId) -> Result<(), StoreError> {
    let Some(WorkerLease { until_ms, .. }) = WORKERS.get(transaction.read(), &worker)? else { return Ok(()) };
    let left_ms = until_ms - transaction.time.now_ms;
    if left_ms > 0 {
        return transaction.after(left_ms, &Timer::WorkerLate(worker));
    }
    take_back(transaction, worker)
}

/// A worker ends. What it asked for before may still be on its way, and is refused.
pub(crate) fn end(transaction: &mut Transaction<'_>, worker: WorkerId) -> Result<(), StoreError> {
    if ENDED_WORKERS.get(transaction.read(), &worker)?.is_none() {
        ENDED_WORKERS.put(transaction.store, &worker, &())?;
        transaction.after(MEMORY_MS, &Timer::ForgetWorker(worker))?;
    }
    take_back(transaction, worker)
}

/// Takes back what a worker has, in steps.
fn take_back(transaction: &mut Transaction<'_>, worker: WorkerId) -> Result<(), StoreError> {
    let held = LEASED.page(transaction.read(), &worker, None, TAKEN_BACK_AT_ONCE)?;
    let is_all = held.len() < TAKEN_BACK_AT_ONCE;
    transaction.work += held.len();
    for ((_, id), ()) in held {
        let Some(mut record) = MessageRecord::load(transaction.read(), id)? else {
            LEASED.remove(transaction.store, &(worker, id))?;
            continue;
        };
        let call = CallSummary {
            class: "worker_lost".to_owned(),
            error: "the worker that had the message has stopped".to_owned(),
            ..CallSummary::default()
        };
        let attempts = settings(transaction, &record)?.attempts;
        record.message.lost_attempts += 1;
        if record.message.attempts < attempts {
            record.message.attempts -= u32::from(Planted::LostLeasesAreFree.is_made());
            put_back(transaction, record, 0)?;
        } else {
            closing::end(transaction, record, Outcome::Failed, call)?;
        }
    }

    let Some(mut lease) = WORKERS.get(transaction.read(), &worker)? else { return Ok(()) };
    if is_all {
        if ENDED_WORKERS.get(transaction.read(), &worker)?.is_none() {
            transaction.after(MEMORY_MS, &Timer::ForgetWorker(worker))?;
        }
        return WORKERS.remove(transaction.store, &worker);
    }
    // Late already, so that the rest follows at once.
    lease.until_ms = lease.until_ms.min(transaction.time.now_ms);
    WORKERS.put(transaction.store, &worker, &lease)?;
    transaction.after(0, &Timer::WorkerLate(worker))
}

/// Forgets a worker and what it told, unless it is there again.
pub(crate) fn forget(transaction: &mut Transaction<'_>, worker: WorkerId) -> Result<(), StoreError> {
    if WORKERS.get(transaction.read(), &worker)?.is_some() {
        return Ok(());
    }
    ENDED_WORKERS.remove(transaction.store, &worker)?;
    WORKER_LOGS.remove(transaction.store, &worker)
}

/// Gives a queue more workers in the cluster. The first that somebody adds take the place of those that it has on each node by itself.
pub(crate) fn add(transaction: &mut Transaction<'_>, name: &QueueName, count: u32) -> Result<Applied, StoreError> {
    let Some(mut queue) = QUEUES.get(transaction.read(), name)? else {
        return Ok(Applied::Refused(Refusal::UnknownQueue));
    };
    let present = match queue.settings.workers {
        Workers::InCluster(total) => total,
        Workers::PerNode(_) => 0,
    };
    queue.settings.workers = Workers::InCluster(present.saturating_add(count).min(MAX_WORKERS));
    QUEUES.put(transaction.store, name, &queue)?;
    Ok(Applied::Done)
}

/// Has a worker end when its calls have, and its queue have one less, in a cluster of so many nodes.
pub(crate) fn dismiss(transaction: &mut Transaction<'_>, worker: WorkerId, nodes: u32) -> Result<Applied, StoreError> {
    let Some(mut lease) = WORKERS.get(transaction.read(), &worker)? else {
        return Ok(Applied::Refused(Refusal::UnknownWorker));
    };
    if lease.is_dismissed {
        return Ok(Applied::Done);
    }
    lease.is_dismissed = true;
    WORKERS.put(transaction.store, &worker, &lease)?;
    if let Some(queue) = QUEUES.get(transaction.read(), &lease.queue)? {
        let total = match queue.settings.workers {
            Workers::InCluster(total) => total,
            Workers::PerNode(count) => count.saturating_mul(nodes),
        };
        let mut settings = queue.settings;
        settings.workers = Workers::InCluster(total.saturating_sub(1));
        QUEUES.put(transaction.store, &lease.queue, &Queue { settings, ..queue })?;
    }
    Ok(Applied::Done)
}
