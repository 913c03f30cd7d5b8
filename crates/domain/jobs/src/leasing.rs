//! Leases messages to workers and processes their reports.

use bytes::Bytes;
use tollgate_kv::StoreError;

use crate::batch::BatchPhase;
use crate::command::{Applied, LeaseRequest, LeasedMessage, Refusal};
use crate::ids::{MessageId, WorkerId};
use crate::message::{CallResult, CallSummary, Lease, Message, MessagePhase, Outcome, Report, WaitCause};
use crate::planted::Planted;
use crate::queue::{OnLimit, QueuePhase, QueueSettings};
use crate::ready::Turns;
use crate::tables::{ANSWERS, LEASED, MESSAGES, QUEUES, WORKERS, WorkerLease};
use crate::timer::Timer;
use crate::transaction::{BatchRecord, MessageRecord, Transaction};
use crate::{closing, cost, holding, keys, ready, resuming, trouble, waiting, workers};

/// Maximum number of messages that one log entry examines, including ended ones and those blocked by an ordering key.
const EXAMINED_AT_ONCE: usize = 1_000;

/// Leases messages to a worker.
pub(crate) fn lease(transaction: &mut Transaction<'_>, request: &LeaseRequest) -> Result<Applied, StoreError> {
    let LeaseRequest { queue: name, worker, most, number } = request;
    let worker = *worker;
    let Some(queue) = QUEUES.get(transaction.read(), name)? else {
        return Ok(Applied::Refused(Refusal::UnknownQueue));
    };
    let Some(known) = workers::hear(transaction, name, worker)? else {
        return Ok(Applied::Refused(Refusal::Dismissed));
    };
    let (last, token) = known.last_request;
    if *number <= last {
        // For an older request, the worker has already received the response or has stopped.
        let again = if *number == last { leased_by_entry(transaction, worker, token)? } else { Vec::new() };
        return Ok(Applied::Leased(again));
    }
    // Record the request even if nothing is leased, so that a late duplicate gets nothing either.
    let lease = WorkerLease { last_request: (*number, transaction.index), ..known };
    WORKERS.put(transaction.store, &worker, &lease)?;
    let mut leased = Vec::new();
    // A resumed batch must regain its place in the key order before any message starts.
    if queue.phase == QueuePhase::Paused || !resuming::restage(transaction, name)? {
        return Ok(Applied::Leased(leased));
    }

    let mut turns = Turns::load(transaction, name, &queue.settings)?;
    let mut probed = None;
    for _ in 0..EXAMINED_AT_ONCE {
        if leased.len() >= *most as usize || probed.is_some() {
            break;
        }
        let Some(next) = turns.next(transaction)? else { break };
        if let Some((message, batch)) = begin(transaction, next.id, worker)? {
            turns.charge(&next);
            leased.push(message);
            probed = batch.progress.state.trouble.is_some().then_some(batch);
        }
    }
    turns.save(transaction)?;
    if let Some(mut batch) = probed {
        trouble::await_probe(transaction, &mut batch)?;
    }
    Ok(Applied::Leased(leased))
}

/// Returns the messages that the worker still holds under the lease `token`.
fn leased_by_entry(
    transaction: &Transaction<'_>,
    worker: WorkerId,
    token: u64,
) -> Result<Vec<LeasedMessage>, StoreError> {
    let mut leased = Vec::new();
    for ((_, id), ()) in LEASED.page(transaction.read(), &worker, None, usize::MAX)? {
        let message = MESSAGES.get(transaction.read(), &id)?;
        let is_of_entry =
            |message: &Message| matches!(message.phase, MessagePhase::Leased(lease) if lease.token == token);
        let message = message.filter(is_of_entry);
        leased.extend(message.map(|message| LeasedMessage { id, lease: token, attempt: message.attempts }));
    }
    Ok(leased)
}

/// Leases a ready message to a worker, unless it has ended or is blocked by its ordering key.
fn begin(
    transaction: &mut Transaction<'_>,
    id: MessageId,
    worker: WorkerId,
) -> Result<Option<(LeasedMessage, BatchRecord)>, StoreError> {
    let Some(mut record) = MessageRecord::load(transaction.read(), id)? else { return Ok(None) };
    let waits = record.message.phase == MessagePhase::Waiting && record.of.progress.closed.is_none();
    if !waits || !keys::enter(transaction, &record)? {
        return Ok(None);
    }

    let lease = Lease { token: transaction.index, worker };
    record.message.phase = MessagePhase::Leased(lease);
    record.message.attempts += 1;
    record.message.state.reason.clear();
    record.of.progress.waiting -= 1;
    record.of.progress.waiting_tokens -= u64::from(record.message.tokens);
    record.of.progress.leased += 1;
    record.save(transaction)?;
    LEASED.put(transaction.store, &(worker, id), &())?;
    transaction.change_load(record.of.queue(), |load| {
        load.waiting -= 1;
        load.leased += 1;
    })?;
    Ok(Some((LeasedMessage { id, lease: lease.token, attempt: record.message.attempts }, record.of)))
}

pub(crate) fn settings(transaction: &Transaction<'_>, record: &MessageRecord) -> Result<QueueSettings, StoreError> {
    let queue = QUEUES.get(transaction.read(), record.of.queue())?;
    let is_closed = record.of.progress.closed.is_some();
    debug_assert!(queue.is_some() || is_closed, "{} may run again and has no queue", record.id);
    Ok(queue.map(|queue| queue.settings).unwrap_or_default())
}

/// Stores one part of a large response.
pub(crate) fn append_answer(
    transaction: &mut Transaction<'_>,
    id: MessageId,
    lease: u64,
    part: u32,
    bytes: &Bytes,
) -> Result<Applied, StoreError> {
    let Some(record) = MessageRecord::leased(transaction.read(), id, lease)? else {
        return Ok(Applied::Refused(Refusal::StaleLease));
    };
    ANSWERS.put(transaction.store, &(id, record.message.attempts, part), bytes)?;
    Ok(Applied::Done)
}

/// Applies worker reports and returns whether each was accepted.
pub(crate) fn report(transaction: &mut Transaction<'_>, reports: &[Report]) -> Result<Applied, StoreError> {
    let mut counts = Vec::with_capacity(reports.len());
    for report in reports {
        let record = MessageRecord::leased(transaction.read(), report.message, report.lease)?;
        counts.push(record.is_some());
        if let Some(mut record) = record {
            cost::settle(transaction, &mut record, &report.result);
            trouble::note_report(transaction, &mut record.of, report)?;
            conclude(transaction, record, &report.result)?;
        } else {
            cost::settle_late(transaction, report)?;
        }
    }
    Ok(Applied::Reported(counts))
}

fn conclude(
    transaction: &mut Transaction<'_>,
    mut record: MessageRecord,
    result: &CallResult,
) -> Result<(), StoreError> {
    if !matches!(result, CallResult::Postponed { .. } | CallResult::Waiting { .. }) {
        (record.of.progress.postponed_in_a_row, record.of.progress.lined_up_ms) = (0, None);
    }
    match result {
        CallResult::Succeeded(call, answer) => {
            if record.of.progress.state.trouble.is_none() {
                record.of.progress.details.waiting_reason.clear();
            }
            keep_answer(transaction, &record, answer)?;
            closing::end(transaction, record, Outcome::Succeeded, call.clone())
        }
        CallResult::Failed { call, answer, retry_in_ms } => {
            let attempts = settings(transaction, &record)?.attempts;
            if transaction.is_itemized {
                record.message.lost_attempts += u32::from(call.is_lost());
                record.message.attempts -= u32::from(call.is_interrupted());
            }
            if let Some(retry_in_ms) = retry_in_ms.filter(|_| record.message.attempts < attempts) {
                if transaction.is_extended && !transaction.is_itemized {
                    cost::charge(&mut record, call.usage.cost_micros);
                }
                waiting::note(transaction, &mut record, if call.error.is_empty() { &call.class } else { &call.error });
                return put_back(transaction, record, retry_in_ms);
            }
            keep_answer(transaction, &record, answer)?;
            closing::end(transaction, record, Outcome::Failed, call.clone())
        }
        CallResult::Postponed { wait_ms, is_limited } => {
            let cause = if *is_limited { WaitCause::Limit } else { WaitCause::Provider };
            postpone(transaction, record, *wait_ms, cause, "")
        }
        CallResult::Waiting { wait_ms, cause, reason } => postpone(transaction, record, *wait_ms, *cause, reason),
    }
}

/// Requeues a message without consuming an attempt, or fails it if its queue does not wait for limits.
fn postpone(
    transaction: &mut Transaction<'_>,
    mut record: MessageRecord,
    wait_ms: i64,
    cause: WaitCause,
    reason: &str,
) -> Result<(), StoreError> {
    let bug = if cause == WaitCause::Account { Planted::TroubleCostsAttempts } else { Planted::WaitsCostAttempts };
    record.message.attempts -= u32::from(!bug.is_made());
    if cause == WaitCause::Limit && settings(transaction, &record)?.on_limit == OnLimit::Fail {
        let (class, error) = ("rate_limit".to_owned(), "rate limit exceeded".to_owned());
        let call = CallSummary { class, error, ..CallSummary::default() };
        return closing::end(transaction, record, Outcome::Failed, call);
    }

    record.message.postponements += 1;
    if cause == WaitCause::Account {
        // Only the batch is delayed, so releasing it wakes all its messages.
        trouble::raise(transaction, &mut record.of, wait_ms, reason)?;
        return put_back(transaction, record, 0);
    }
    waiting::note(transaction, &mut record, reason);
    holding::note_postponement(transaction, &mut record.of, wait_ms)?;
    record.of.progress.lined_up_ms.get_or_insert(transaction.time.now_ms);
    put_back(transaction, record, wait_ms)
}

/// Stores the last part of a response, after any earlier parts.
fn keep_answer(transaction: &mut Transaction<'_>, record: &MessageRecord, answer: &Bytes) -> Result<(), StoreError> {
    ANSWERS.put(transaction.store, &(record.id, record.message.attempts, u32::MAX), answer)
}

/// Requeues a leased message, or ends it if its batch was closed.
pub(crate) fn put_back(
    transaction: &mut Transaction<'_>,
    mut record: MessageRecord,
    wait_ms: i64,
) -> Result<(), StoreError> {
    if let Some(closed) = record.of.progress.closed {
        return closing::end(transaction, record, closed.into(), CallSummary::default());
    }

    closing::release(transaction, &mut record)?;
    record.of.progress.leased -= 1;
    record.of.progress.waiting += 1;
    record.of.progress.waiting_tokens += u64::from(record.message.tokens);
    transaction.change_load(record.of.queue(), |load| {
        load.leased -= 1;
        load.waiting += 1;
    })?;

    if wait_ms > 0 {
        record.message.phase = MessagePhase::Delayed(transaction.time.now_ms + wait_ms);
        transaction.after(wait_ms, &Timer::Wake(record.id))?;
    } else {
        record.message.phase = MessagePhase::Waiting;
        make_ready(transaction, &mut record)?;
    }
    record.save(transaction)
}

/// Marks a message as ready, so that it can be leased once its batch is scheduled.
fn make_ready(transaction: &mut Transaction<'_>, record: &mut MessageRecord) -> Result<(), StoreError> {
    let (priority, progress) = (ready::bit(record.message.priority), &mut record.of.progress);
    ready::stage(transaction, record.id, &record.message)?;
    progress.priorities |= priority;
    if progress.phase == BatchPhase::Uploading {
        return Ok(());
    }
    ready::open_lines(transaction, &record.of, priority)
}

/// Makes a delayed message ready if its delay has elapsed.
pub(crate) fn wake(transaction: &mut Transaction<'_>, id: MessageId) -> Result<(), StoreError> {
    let Some(mut record) = MessageRecord::load(transaction.read(), id)? else { return Ok(()) };
    let is_due = matches!(record.message.phase, MessagePhase::Delayed(until) if until <= transaction.time.now_ms);
    if !is_due || !matches!(record.of.progress.phase, BatchPhase::Uploading | BatchPhase::Running) {
        return Ok(());
    }
    record.message.phase = MessagePhase::Waiting;
    make_ready(transaction, &mut record)?;
    record.save(transaction)
}
