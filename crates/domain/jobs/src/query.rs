//! Read-only queries that nodes send to a job group's leader.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_kv::{Read, StoreError};
use tollgate_ledger::{LedgerFound, LedgerQuery};

use crate::batch::{Batch, Progress};
use crate::command::DeadPlace;
use crate::details::MessageDetails;
use crate::files::{self, File};
use crate::ids::{BatchId, FileId, MessageId, QueueName, WorkerId};
use crate::message::Message;
use crate::provider_batch::{FoundProviderBatch, Member, ProviderBatchId};
use crate::queue::{Queue, QueueLoad};
use crate::tables::{BUDGET_HOLDS, DeadLetter, LogLine, MEMBERS, WorkerLease};
use crate::timers::{DueDelivery, due_deliveries};
use crate::webhook::Delivery;
use crate::{provider_views, views, waiting};

/// A page ends early once its payloads, responses and defaults reach this size.
pub const PAGE_BYTES: usize = 1 << 20;

/// A payload is split after this size, to fit in a frame between nodes.
const PAYLOAD_PAGE_BYTES: usize = 2 << 20;

/// Maximum number of records in a page.
pub const MAX_PAGE: usize = 1_000;

/// Number of members in a page. One with the most labels and budgets has a few KiB.
const MEMBERS_PAGE: usize = 250;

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
    /// A read of the spend ledger.
    Ledger(LedgerQuery),
    /// The rest of a large payload, starting at the given part.
    Payload(MessageId, u32),
    /// The provider batches that are sealed and not finished. The result can exceed a frame between nodes.
    ProviderBatches,
    /// A page of a provider batch's members, starting after the given index.
    Members(ProviderBatchId, Option<u32>),
    /// The units that provider batches have reserved from each of these budget buckets.
    BudgetHolds(Vec<u128>),
}

/// The result of a [`Query`].
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[expect(clippy::large_enum_variant, reason = "each query has one short-lived result")]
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
    /// A page of a payload, and its next part if there is one. Empty if the payload has been deleted.
    Payload(Bytes, Option<u32>),
    /// Provider batches.
    ProviderBatches(Vec<FoundProviderBatch>),
    /// Members of a provider batch.
    Members(Vec<Member>),
    /// Reserved units, in the order of the buckets.
    BudgetHolds(Vec<u128>),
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
    /// The batch's settings, and why the message is waiting.
    #[serde(skip)]
    pub details: MessageDetails,
}

impl FoundMessage {
    fn content_bytes(&self) -> usize {
        self.payload.len() + self.answer.len() + self.details.defaults.len()
    }
}

/// Runs a query. `now_ms` is on the group's clock.
///
/// # Errors
/// See [`StoreError`].
pub fn answer(store: &dyn Read, query: &Query, now_ms: i64) -> Result<Found, StoreError> {
    Ok(match query {
        Query::Queues(after) => Found::Queues(queues(store, after.as_ref())?),
        Query::Queue(name) => {
            let queue = views::queue(store, name)?;
            Found::Queues(queue.into_iter().map(|(queue, load)| (name.clone(), queue, load)).collect())
        }
        Query::Batches(after, most) => Found::Batches(views::batches(store, *after, (*most).min(MAX_PAGE))?),
        Query::Batch(id) => Found::Batches(views::batch(store, *id)?.into_iter().collect()),
        Query::Messages { batch, after, most, with_contents } => {
            Found::Messages(messages(store, *batch, *after, (*most).min(MAX_PAGE), *with_contents)?)
        }
        Query::TheseMessages(ids) => Found::Messages(these_messages(store, ids)?),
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
        Query::Payload(id, from) => {
            let (bytes, next) = views::payload_page(store, *id, *from, PAYLOAD_PAGE_BYTES)?;
            Found::Payload(bytes, next)
        }
        Query::ProviderBatches => Found::ProviderBatches(provider_views::list(store)?),
        Query::Members(id, after) => {
            let page = MEMBERS.page(store, id, after.map(|index| (*id, index)).as_ref(), MEMBERS_PAGE)?;
            Found::Members(page.into_iter().map(|(_, member)| member).collect())
        }
        Query::BudgetHolds(keys) => {
            let units = keys.iter().map(|key| Ok(BUDGET_HOLDS.get(store, key)?.unwrap_or_default()));
            Found::BudgetHolds(units.collect::<Result<_, StoreError>>()?)
        }
    })
}

fn queues(store: &dyn Read, after: Option<&QueueName>) -> Result<Vec<(QueueName, Queue, QueueLoad)>, StoreError> {
    let (mut page, mut bytes) = (views::queues(store, after, MAX_PAGE)?, 0);
    page.retain(|(_, queue, _)| {
        let fits = bytes < PAGE_BYTES;
        bytes += queue.settings.defaults.len();
        fits
    });
    Ok(page)
}

fn messages(
    store: &dyn Read,
    batch: BatchId,
    after: Option<u32>,
    most: usize,
    has_contents: bool,
) -> Result<Vec<FoundMessage>, StoreError> {
    let (mut found, mut bytes) = (Vec::new(), 0);
    let Some(owner) = views::batch(store, batch)? else { return Ok(found) };
    for (id, message) in views::messages(store, batch, after, most)? {
        if bytes >= PAGE_BYTES {
            break;
        }
        let message = describe(store, id, message, &owner, has_contents)?;
        bytes += message.content_bytes();
        found.push(message);
    }
    Ok(found)
}

fn these_messages(store: &dyn Read, ids: &[MessageId]) -> Result<Vec<FoundMessage>, StoreError> {
    let (mut found, mut bytes) = (Vec::new(), 0);
    for ids in ids[..ids.len().min(MAX_PAGE)].chunk_by(|one, next| one.batch == next.batch) {
        let Some(owner) = views::batch(store, ids[0].batch)? else { continue };
        for id in ids {
            let Some(message) = views::message(store, *id)? else { continue };
            let message = describe(store, *id, message, &owner, true)?;
            bytes += message.content_bytes();
            found.push(message);
            if bytes >= PAGE_BYTES {
                return Ok(found);
            }
        }
    }
    Ok(found)
}

fn describe(
    store: &dyn Read,
    id: MessageId,
    message: Message,
    (batch, progress): &(Batch, Progress),
    has_contents: bool,
) -> Result<FoundMessage, StoreError> {
    let mut details = MessageDetails {
        has_max_cost: progress.details.max_cost_micros.is_some(),
        is_emptied: progress.is_emptied,
        waiting_reason: waiting::of_message(store, id, &message, batch, progress)?,
        ..MessageDetails::default()
    };

    // Deletion takes several log entries, so an emptied batch may still have fragments.
    let (mut payload, mut answer) = (Bytes::new(), Bytes::new());
    if has_contents && !progress.is_emptied {
        (payload, details.next_payload_part) = views::payload_page(store, id, 0, PAYLOAD_PAGE_BYTES)?;
        answer = views::answer(store, id, &message)?;
        details.defaults.clone_from(&batch.submitted.options.defaults);
    }
    let (tenant, labels) = (batch.submitted.tenant.clone(), batch.submitted.labels.clone());
    Ok(FoundMessage { id, tenant, labels, message, payload, answer, details })
}
