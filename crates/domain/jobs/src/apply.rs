//! Applies log entries to a job group's state, deterministically on every replica.

use tollgate_kv::{Store, StoreError};

use crate::batch::Closed;
use crate::command::{Applied, Change, Command};
use crate::transaction::Transaction;
use crate::{
    clock, closing, cost, delivering, files, leasing, provider_batching, queues, redriving, resuming, retention,
    submitting, timers, trouble, workers,
};

/// Applies the command at log position `index`. The caller should persist its changes atomically.
///
/// # Errors
/// See [`StoreError`]. After an error, the caller must discard the partial changes and stop the replica.
pub fn apply(store: &mut dyn Store, index: u64, command: &Command) -> Result<Applied, StoreError> {
    let (time, rules) = clock::advance(store, command.time, command.change.rules())?;
    execute(&mut Transaction::new(store, index, time, rules), &command.change)
}

fn execute(transaction: &mut Transaction<'_>, change: &Change) -> Result<Applied, StoreError> {
    let done = |result: Result<(), StoreError>| result.map(|()| Applied::Done);
    match change {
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
        Change::Tick => timers::tick(transaction),
        Change::Ledger(batch) => done(tollgate_ledger::apply(transaction.store, batch)),
        Change::Extended(change) | Change::Itemized(change) => execute(transaction, &change.0),
        Change::Resume { batch, expires_in_ms, max_cost_micros } => {
            resuming::resume(transaction, *batch, *expires_in_ms, *max_cost_micros)
        }
        Change::DeleteOutput(batch, outputs) => retention::delete_outputs(transaction, *batch, *outputs),
        Change::ReserveCost { message, lease, micros } => cost::reserve(transaction, *message, *lease, *micros),
        Change::ClearTrouble(queue) => done(trouble::clear_queue(transaction, queue, None)),
        Change::SetWebhookSecrets(batch, secrets) => done(delivering::set_secrets(transaction, *batch, secrets)),
        Change::ProviderBatch(step) => provider_batching::step(transaction, step),
        Change::BillCancelled(calls) => done(cost::bill_cancelled(transaction, calls)),
        Change::RecordUsage(batch) => done(tollgate_ledger::apply_usage(transaction.store, batch)),
        Change::DropWarnings(last) => done(tollgate_ledger::drop_warnings(transaction.store, *last)),
    }
}
