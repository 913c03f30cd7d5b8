//! Read-only queries that nodes send to a job group's leader.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_kv::{Read, StoreError};
use tollgate_ledger::{LedgerFound, LedgerQuery};

use crate::batch::{Batch, NewBatch, Progress};
use crate::command::DeadPlace;
use crate::files::{self, File};
use crate::ids::{BatchId, FileId, MessageId, QueueName, WorkerId};
use crate::message::Message;
use crate::queue::{Queue, QueueLoad};
use crate::tables::{DeadLetter, LogLine, WorkerLease};
use crate::timers::{DueDelivery, due_deliveries};
use crate::views;
use crate::webhook::Delivery;

/// A page ends early once its payloads and responses reach this size.
const PAGE_BYTES: usize = 1 << 20;

/// Maximum number of records in a page.
pub const MAX_PAGE: usize = 1_000;

/// A read-only query on a job group.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Query {
    /// Queues in name order, starting after the given one.
    Queues(Option<QueueName>),
    /// A queue.
    Queue(QueueName),
    /// A page of batches, newest first: the cursor and the page size.
    Batches(Option<BatchId>, usize),
    /// A batch.
    Batch(BatchId),
    /// Messages of a batch.
    Messages {
        /// The batch.
        batch: BatchId,
        /// The index to start after.
        after: Option<u32>,
        /// Maximum number of messages.
        most: usize,
        /// Whether to include payloads and responses.
        with_contents: bool,
    },
    /// The given messages, with payloads and responses. Skips missing ones, and stops after about 1 MiB.
    TheseMessages(Vec<MessageId>),
    /// A page of a queue's failed messages: the queue, the cursor and the page size.
    DeadLetters(QueueName, Option<DeadPlace>, usize),
    /// The submission to a queue with this idempotency key.
    Submission(QueueName, String),
    /// Queues with messages that are ready to lease.
    ReadyQueues,
    /// Workers with a recent heartbeat.
    Workers,
    /// Log of a worker.
    WorkerLog(WorkerId),
    /// A file.
    File(FileId),
    /// A page of files, newest first: the cursor and the page size.
    Files(Option<FileId>, usize),
    /// A part of a file.
    FilePart(FileId, u32),
    /// The webhook delivery for a batch's nth ending, starting at 1.
    Delivery(BatchId, u32),
    /// Webhook deliveries that are due.
    DueDeliveries {
        /// Maximum number of deliveries.
        most: usize,
        /// Receiver URLs and origins to exclude.
        without: BTreeSet<String>,
    },
    /// A read of the spend ledger. Requires peer revision 5.
    Ledger(LedgerQuery),
}

/// The result of a [`Query`].
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Found {
    /// Queues with their message counts.
    Queues(Vec<(QueueName, Queue, QueueLoad)>),
    /// Batches with their progress.
    Batches(Vec<(Batch, Progress)>),
    /// Messages.
    Messages(Vec<FoundMessage>),
    /// Failed messages with their cursors.
    DeadLetters(Vec<(DeadPlace, DeadLetter)>),
    /// Queues with messages that are ready to lease.
    ReadyQueues(BTreeSet<QueueName>),
    /// Workers with their leases and leased message counts.
    Workers(Vec<(WorkerId, WorkerLease, u32)>),
    /// The batch ID and submission hash, if the idempotency key is known.
    Submission(Option<(BatchId, [u8; 32])>),
    /// A worker's log lines, oldest first.
    WorkerLog(Vec<LogLine>),
    /// Files. A page may include incomplete uploads.
    Files(Vec<File>),
    /// A part of a file, if there is one.
    FilePart(Option<Bytes>),
    /// The webhook delivery, if there is one.
    Delivery(Option<Delivery>),
    /// Webhook deliveries that are due.
    Due(Vec<DueDelivery>),
    /// The result of a ledger read.
    Ledger(LedgerFound),
}

/// A message with its contents.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct FoundMessage {
    /// The message ID.
    pub id: MessageId,
    /// The batch's tenant.
    pub tenant: String,
    /// The batch's labels.
    pub labels: BTreeMap<String, String>,
    /// The message.
    pub message: Message,
    /// The payload. Empty if it was not requested or has been deleted.
    pub payload: Bytes,
    /// The response to the last attempt. Empty if it was not requested or does not exist.
    pub answer: Bytes,
}

/// Runs a query. `now_ms` is on the group's clock.
///
/// # Errors
/// See [`StoreError`].
pub fn answer(store: &dyn Read, query: &Query, now_ms: i64) -> Result<Found, StoreError> {
    Ok(match query {
        Query::Queues(after) => Found::Queues(views::queues(store, after.as_ref(), MAX_PAGE)?),
        Query::Queue(name) => {
            let queue = views::queue(store, name)?;
            Found::Queues(queue.into_iter().map(|(queue, load)| (name.clone(), queue, load)).collect())
        }
        Query::Batches(after, most) => Found::Batches(views::batches(store, *after, (*most).min(MAX_PAGE))?),
        Query::Batch(id) => Found::Batches(views::batch(store, *id)?.into_iter().collect()),
        Query::Messages { batch, after, most, with_contents } => {
            Found::Messages(messages(store, *batch, *after, (*most).min(MAX_PAGE), *with_contents)?)
        }
        Query::TheseMessages(ids) => {
            let (mut found, mut bytes) = (Vec::new(), 0);
            for id in ids.iter().take(MAX_PAGE) {
                let batch = views::batch(store, id.batch)?;
                if let Some(((batch, _), message)) = batch.zip(views::message(store, *id)?) {
                    let message = with_contents(store, *id, message, &batch.submitted)?;
                    bytes += message.payload.len() + message.answer.len();
                    found.push(message);
                }
                if bytes >= PAGE_BYTES {
                    break;
                }
            }
            Found::Messages(found)
        }
        Query::DeadLetters(queue, after, most) => {
            Found::DeadLetters(views::dead_letters(store, queue, *after, (*most).min(MAX_PAGE))?)
        }
        Query::ReadyQueues => Found::ReadyQueues(views::ready_queues(store)?),
        Query::Workers => {
            let workers = views::workers(store)?.into_iter().map(|(id, lease)| {
                let messages = views::leased_by(store, id)?.len();
                Ok((id, lease, messages as u32))
            });
            Found::Workers(workers.collect::<Result<_, StoreError>>()?)
        }
        Query::Submission(queue, key) => Found::Submission(views::submission(store, queue, key)?),
        Query::WorkerLog(worker) => Found::WorkerLog(views::worker_log(store, *worker)?),
        Query::File(id) => Found::Files(files::file(store, *id)?.into_iter().collect()),
        Query::Files(after, most) => Found::Files(files::files(store, *after, (*most).min(MAX_PAGE))?),
        Query::FilePart(id, part) => Found::FilePart(files::part(store, *id, *part)?),
        Query::Delivery(batch, ending) => Found::Delivery(views::delivery(store, *batch, *ending)?),
        Query::DueDeliveries { most, without } => Found::Due(due_deliveries(store, now_ms, *most, without)?),
        Query::Ledger(query) => Found::Ledger(tollgate_ledger::answer(store, query)?),
    })
}

fn messages(
    store: &dyn Read,
    batch: BatchId,
    after: Option<u32>,
    most: usize,
    has_contents: bool,
) -> Result<Vec<FoundMessage>, StoreError> {
    let (mut found, mut bytes) = (Vec::new(), 0);
    let Some((owner, _)) = views::batch(store, batch)? else { return Ok(found) };
    for (id, message) in views::messages(store, batch, after, most)? {
        if bytes >= PAGE_BYTES {
            break;
        }
        let message = if has_contents {
            with_contents(store, id, message, &owner.submitted)?
        } else {
            found_message(id, message, &owner.submitted)
        };
        bytes += message.payload.len() + message.answer.len();
        found.push(message);
    }
    Ok(found)
}

fn found_message(id: MessageId, message: Message, batch: &NewBatch) -> FoundMessage {
    let (tenant, labels) = (batch.tenant.clone(), batch.labels.clone());
    FoundMessage { id, tenant, labels, message, payload: Bytes::new(), answer: Bytes::new() }
}

fn with_contents(
    store: &dyn Read,
    id: MessageId,
    message: Message,
    batch: &NewBatch,
) -> Result<FoundMessage, StoreError> {
    let (payload, answer) = (views::payload(store, id)?, views::answer(store, id, &message)?);
    Ok(FoundMessage { payload, answer, ..found_message(id, message, batch) })
}
