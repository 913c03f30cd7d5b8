//! Changes of a job group, as they stand in its log.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::files::NewFile;
use crate::ids::{BatchId, FileId, MessageId, QueueName, WorkerId};
use crate::message::{NewMessage, Report};
use crate::queue::{QueuePhase, QueueSettings};
use crate::tables::LogLine;
use crate::webhook::AttemptOutcome;
use crate::{Completion, NewBatch, QueueLoad};

/// A change, and when its proposer made it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Command {
    /// The time.
    pub time: Time,
    /// The change.
    pub change: Change,
}

/// The time of a change.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Time {
    /// By the group's clock, in milliseconds: it goes on as its leaders have seen time pass, whatever becomes of their wall clocks.
    pub now_ms: i64,
    /// By the leader's wall clock, in Unix milliseconds, for people to read.
    pub unix_ms: i64,
}

/// A change of a job group.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Change {
    /// Makes a queue, or replaces its settings.
    PutQueue {
        /// The queue.
        queue: QueueName,
        /// All of its settings.
        settings: Box<QueueSettings>,
        /// Refused if it exists, or if it does not; `None` for either.
        exists: Option<bool>,
    },
    /// Removes a queue that has nothing to run. Calls of cancelled batches may still end.
    DeleteQueue(QueueName),
    /// Has a queue run, pause or drain.
    SetPhase(QueueName, QueuePhase),
    /// Cancels open batches of a queue, the latest first, from behind this one on.
    Clear(QueueName, Option<BatchId>),
    /// Submits a batch with its first messages.
    Submit {
        /// The batch.
        batch: Box<NewBatch>,
        /// Messages, from the first on.
        messages: Vec<NewMessage>,
        /// No others follow: the batch exists from then on.
        completion: Option<Completion>,
    },
    /// Goes on with an upload.
    Append {
        /// The batch.
        batch: BatchId,
        /// Index of the first of these messages.
        from: u32,
        /// Messages.
        messages: Vec<NewMessage>,
        /// No others follow: the batch exists from then on.
        completion: Option<Completion>,
    },
    /// Goes on with the payload of the last message that was uploaded.
    AppendPayload {
        /// The message.
        message: MessageId,
        /// Number of the part, from 1 on.
        part: u32,
        /// Bytes.
        bytes: Bytes,
    },
    /// Gives an upload up, as if it had never begun.
    Discard(BatchId),
    /// Gives messages to a worker.
    Lease(LeaseRequest),
    /// These workers are alive.
    Heartbeat(Vec<WorkerBeat>),
    /// A worker has stopped: the messages that it has are given to others.
    EndWorker(WorkerId),
    /// Gives a queue so many workers more.
    AddWorkers(QueueName, u32),
    /// Has a worker end when its calls have, and its queue have one less.
    DismissWorker {
        /// The worker.
        worker: WorkerId,
        /// Number of nodes: a queue that had so many workers on each has a number of them in the cluster from then on.
        nodes: u32,
    },
    /// A part of a large answer, before the report.
    AppendAnswer {
        /// The message.
        message: MessageId,
        /// Token of the lease.
        lease: u64,
        /// Number of the part, from 0 on.
        part: u32,
        /// Bytes.
        bytes: Bytes,
    },
    /// Reports of workers.
    Report(Vec<Report>),
    /// Cancels a batch: messages that wait are not run.
    Cancel(BatchId),
    /// Cancels a message, also one that a worker has.
    CancelMessage(MessageId),
    /// Runs failed messages again.
    Redrive(Redrive),
    /// Removes a batch that is over, with all that it has.
    Delete(BatchId),
    /// An attempt to deliver news is about to be made.
    ClaimDelivery {
        /// The batch.
        batch: BatchId,
        /// Number of the ending that it tells of, from 1 on.
        ending: u32,
        /// Number of attempts that were made before.
        attempts: u32,
    },
    /// Outcome of an attempt to deliver news.
    NoteDelivery {
        /// The batch.
        batch: BatchId,
        /// Number of the ending that it tells of.
        ending: u32,
        /// Outcome.
        outcome: AttemptOutcome,
    },
    /// Takes the next part of a file.
    AppendFile {
        /// The file, which the first part makes.
        file: Box<NewFile>,
        /// Number of the part, from 0 on.
        part: u32,
        /// Bytes.
        bytes: Bytes,
        /// No others follow: the file exists from then on.
        is_last: bool,
    },
    /// Removes a file.
    DeleteFile(FileId),
    /// Does what is due.
    Tick,
}

/// A worker's request for messages.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct LeaseRequest {
    /// The queue.
    pub queue: QueueName,
    /// The worker.
    pub worker: WorkerId,
    /// The most messages.
    pub most: u32,
    /// Its number among those of the worker, from 1 on. One that comes again, because its answer was lost, gives the same messages.
    pub number: u64,
}

/// A sign of life of a worker.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct WorkerBeat {
    /// The worker.
    pub worker: WorkerId,
    /// Its queue.
    pub queue: QueueName,
    /// Log lines since the last heartbeat.
    pub log: Vec<LogLine>,
}

/// The longest line of a worker's log, in characters.
pub const MAX_LOG_LINE_CHARACTERS: usize = 200;

/// Failed messages to run again.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Redrive {
    /// The queue.
    pub queue: QueueName,
    /// Which of them.
    pub selection: Selection,
    /// Place behind which to go on; see [`Applied::Redriven`].
    pub after: Option<DeadPlace>,
}

/// Place of a failed message among those of its queue.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct DeadPlace {
    /// Order of its batch.
    pub order: u64,
    /// Its index in the batch.
    pub index: u32,
}

/// Selection of failed messages.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Selection {
    /// All of the queue.
    All,
    /// Those of a class of failure.
    Class(String),
    /// Those of a batch.
    Batch(BatchId),
    /// These.
    Messages(Vec<MessageId>),
}

/// Result of a change.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Applied {
    /// It is done, or was done before.
    Done,
    /// A queue was made.
    Created,
    /// The batch that is submitted, or the one that was before with the same idempotency key.
    Submitted(BatchId),
    /// Messages that the worker has now.
    Leased(Vec<LeasedMessage>),
    /// For each report whether it counts: one of a lease that is over does not.
    Reported(Vec<bool>),
    /// Number of messages that will be run again, and the place to go on from if there may be more.
    Redriven(u32, Option<DeadPlace>),
    /// Number of batches that were cancelled, and the one to go on from if there may be more.
    Cleared(u32, Option<BatchId>),
    /// It cannot be done.
    Refused(Refusal),
}

/// A message that a worker has now.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LeasedMessage {
    /// The message.
    pub id: MessageId,
    /// Token of the lease, for the report.
    pub lease: u64,
    /// Number of this attempt, from 1 on.
    pub attempt: u32,
}

/// Why a change was not made.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, thiserror::Error)]
pub enum Refusal {
    /// No queue has this name.
    #[error("there is no such queue")]
    UnknownQueue,
    /// A queue has this name already.
    #[error("a queue has this name already")]
    QueueExists,
    /// The queue still has messages.
    #[error("the queue has {} open batches with {} messages to run: clear it first", load.open_batches, load.waiting)]
    QueueInUse {
        /// Numbers of its messages.
        load: QueueLoad,
    },
    /// The queue takes no messages.
    #[error("the queue is draining and takes no messages")]
    Draining,
    /// The tenant has too many open messages, or tokens.
    #[error("the tenant's quota for this queue is used up: {messages} messages and {tokens} tokens are open")]
    QuotaExceeded {
        /// Its open messages, without the refused.
        messages: u64,
        /// Their tokens.
        tokens: u64,
    },
    /// The batch alone has more than the tenant may have open.
    #[error("the batch is larger than the tenant's quota for this queue, and will never fit")]
    AboveQuota,
    /// The idempotency key was used with another body.
    #[error("the idempotency key was used for another submission")]
    KeyReused,
    /// The batch has too many messages, or they are too large.
    #[error("a batch has at most 50,000 messages and 200 MiB")]
    TooLarge,
    /// No batch has this id.
    #[error("there is no such batch")]
    UnknownBatch,
    /// No message has this id.
    #[error("there is no such message")]
    UnknownMessage,
    /// The upload is over, or its parts are out of order.
    #[error("the batch takes no such part: its upload is over, or parts are missing")]
    NotExpected,
    /// The batch is not over yet.
    #[error("the batch is not over yet: cancel it first")]
    NotOver,
    /// The batch was cancelled, or has expired.
    #[error("the batch was cancelled or has expired: submit it anew")]
    Closed,
    /// Another claimed the delivery, or it is over.
    #[error("the delivery is not due")]
    NotDue,
    /// No file has this id.
    #[error("there is no such file")]
    UnknownFile,
    /// The file is too large.
    #[error("a file has at most 200 MiB")]
    FileTooLarge,
    /// All files together are too large.
    #[error("there is no room for more files: delete some")]
    TooManyFiles,
    /// No worker has this id.
    #[error("there is no such worker")]
    UnknownWorker,
    /// The worker is to end.
    #[error("the worker was dismissed")]
    Dismissed,
    /// The lease is over.
    #[error("the lease of the message is over")]
    StaleLease,
}
