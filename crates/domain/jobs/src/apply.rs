//! Applies log entries to a job group's state, deterministically on every replica.

use tollgate_kv::{Read, Store, StoreError, Table};

use crate::batch::Closed;
use crate::command::{Applied, Change, Command, Time};
use crate::transaction::Transaction;
use crate::{closing, delivering, files, leasing, queues, redriving, retention, submitting, timers, workers};

/// The time of the last entry.
const LAST_TIME: Table<u8, Time> = Table::new(23);

/// Applies the command at log position `index`. The caller should persist its changes atomically.
///
/// # Errors
/// See [`StoreError`]. After an error, the caller must discard the partial changes and stop the replica.
pub fn apply(store: &mut dyn Store, index: u64, command: &Command) -> Result<Applied, StoreError> {
    // The clock is monotonic, even across leader changes.
    let last = last_time(store.as_read())?;
    let time = Time { now_ms: command.time.now_ms.max(last.now_ms), unix_ms: command.time.unix_ms };
    LAST_TIME.put(store, &0, &time)?;

    let mut transaction = Transaction::new(store, index, time);
    let transaction = &mut transaction;
    let done = |result: Result<(), StoreError>| result.map(|()| Applied::Done);
    match &command.change {
        Change::PutQueue { queue, settings, exists } => queues::put(transaction, queue, settings, *exists),
        Change::DeleteQueue(queue) => queues::delete(transaction, queue),
        Change::SetPhase(queue, phase) => queues::set_phase(transaction, queue, *phase),
        Change::Clear(queue, after) => queues::clear(transaction, queue, *after),
        Change::Submit { batch, messages, completion } => {
            submitting::submit(transaction, batch, messages, completion.as_ref())
        }
        Change::Append { batch, from, messages, completion } => {
            submitting::append(transaction, *batch, *from, messages, completion.as_ref())
        }
        Change::AppendPayload { message, part, bytes } => {
            submitting::append_payload(transaction, *message, *part, bytes)
        }
        Change::Discard(batch) => done(retention::discard(transaction, *batch)),
        Change::Lease(request) => leasing::lease(transaction, request),
        Change::Heartbeat(beats) => workers::heartbeat(transaction, beats),
        Change::EndWorker(worker) => done(workers::end(transaction, *worker)),
        Change::AddWorkers(queue, count) => workers::add(transaction, queue, *count),
        Change::DismissWorker { worker, nodes } => workers::dismiss(transaction, *worker, *nodes),
        Change::AppendAnswer { message, lease, part, bytes } => {
            leasing::append_answer(transaction, *message, *lease, *part, bytes)
        }
        Change::Report(reports) => leasing::report(transaction, reports),
        Change::Cancel(batch) => closing::close(transaction, *batch, Closed::Cancelled),
        Change::CancelMessage(message) => closing::cancel_message(transaction, *message),
        Change::Redrive(redrive) => redriving::redrive(transaction, redrive),
        Change::Delete(batch) => retention::delete(transaction, *batch),
        Change::ClaimDelivery { batch, ending, attempts } => delivering::claim(transaction, *batch, *ending, *attempts),
        Change::NoteDelivery { batch, ending, outcome } => delivering::note(transaction, *batch, *ending, outcome),
        Change::AppendFile { file, part, bytes, is_last } => files::append(transaction, file, *part, bytes, *is_last),
        Change::DeleteFile(file) => files::delete(transaction, *file),
        Change::Tick => done(timers::tick(transaction)),
        Change::Ledger(batch) => done(tollgate_ledger::apply(transaction.store, batch)),
    }
}

/// The time of the last entry that was applied.
///
/// # Errors
/// See [`StoreError`].
pub fn last_time(store: &dyn Read) -> Result<Time, StoreError> {
    Ok(LAST_TIME.get(store, &0)?.unwrap_or_default())
}
