//! Tracks worker heartbeats and reclaims the messages of lost workers.

use tollgate_kv::StoreError;

use crate::command::{Applied, Refusal, WorkerBeat};
use crate::ids::{QueueName, WorkerId};
use crate::leasing::{put_back, settings};
use crate::message::{CallSummary, Outcome};
use crate::planted::Planted;
use crate::queue::{Queue, Workers};
use crate::tables::{ENDED_WORKERS, LEASED, QUEUES, WORKER_LOGS, WORKERS, WorkerLease};
use crate::timer::Timer;
use crate::transaction::{MessageRecord, Transaction};
use crate::{closing, cost, waiting};

/// Time without a heartbeat after which a worker counts as lost.
pub const WORKER_LEASE_MS: i64 = 60_000;

/// Maximum number of workers per queue.
const MAX_WORKERS: u32 = 1_024;

/// Maximum number of a worker's messages that one log entry reclaims.
const TAKEN_BACK_AT_ONCE: usize = 500;

/// Number of recent log lines retained per worker.
const LOG_LINES: usize = 100;

/// Retention of a stopped worker and its log.
const MEMORY_MS: i64 = 60 * 60 * 1_000;

/// Renews a worker's lease and returns it. Returns `None` if the worker was dismissed or has stopped.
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

/// Renews worker leases and stores their log lines. An expired worker is registered again, without its messages.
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

/// Reclaims a worker's messages if its lease has expired.
pub(crate) fn check_worker(transaction: &mut Transaction<'_>, worker: WorkerId) -> Result<(), StoreError> {
    let Some(WorkerLease { until_ms, .. }) = WORKERS.get(transaction.read(), &worker)? else { return Ok(()) };
    let left_ms = until_ms - transaction.time.now_ms;
    if left_ms > 0 {
        return transaction.after(left_ms, &Timer::WorkerLate(worker));
    }
    take_back(transaction, worker)
}

/// Marks a worker as stopped, so that its late requests are rejected, and reclaims its messages.
pub(crate) fn end(transaction: &mut Transaction<'_>, worker: WorkerId) -> Result<(), StoreError> {
    if ENDED_WORKERS.get(transaction.read(), &worker)?.is_none() {
        ENDED_WORKERS.put(transaction.store, &worker, &())?;
        transaction.after(MEMORY_MS, &Timer::ForgetWorker(worker))?;
    }
    take_back(transaction, worker)
}

/// Incrementally reclaims a worker's messages.
fn take_back(transaction: &mut Transaction<'_>, worker: WorkerId) -> Result<(), StoreError> {
    let held = LEASED.page(transaction.read(), &worker, None, TAKEN_BACK_AT_ONCE)?;
    let is_all = held.len() < TAKEN_BACK_AT_ONCE;
    transaction.work += held.len();
    for ((_, id), ()) in held {
        let Some(mut record) = MessageRecord::load(transaction.read(), id)? else {
            LEASED.remove(transaction.store, &(worker, id))?;
            continue;
        };
        let (call, attempts) = (CallSummary::lost(), settings(transaction, &record)?.attempts);
        cost::await_report(transaction, &record)?;
        record.message.lost_attempts += 1;
        if record.message.attempts < attempts {
            record.message.attempts -= u32::from(Planted::LostLeasesAreFree.is_made());
            waiting::note(transaction, &mut record, &call.error);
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
    // Expire the lease, so that the next tick reclaims the rest.
    lease.until_ms = lease.until_ms.min(transaction.time.now_ms);
    WORKERS.put(transaction.store, &worker, &lease)?;
    transaction.after(0, &Timer::WorkerLate(worker))
}

/// Removes a worker and its log, unless it has registered again.
pub(crate) fn forget(transaction: &mut Transaction<'_>, worker: WorkerId) -> Result<(), StoreError> {
    if WORKERS.get(transaction.read(), &worker)?.is_some() {
        return Ok(());
    }
    ENDED_WORKERS.remove(transaction.store, &worker)?;
    WORKER_LOGS.remove(transaction.store, &worker)
}

/// Adds workers to a queue's cluster total. This replaces any per-node worker count.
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

/// Stops a worker after its calls finish, and reduces its queue's worker count by one.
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
