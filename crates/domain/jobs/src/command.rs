//! The commands in a job group's Raft log, and their results.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::files::NewFile;
use crate::ids::{BatchId, FileId, MessageId, QueueName, WorkerId};
use crate::message::{NewMessage, Report};
use crate::queue::{QueuePhase, QueueSettings};
use crate::tables::LogLine;
use crate::webhook::AttemptOutcome;
use crate::{Completion, NewBatch, QueueLoad};

/// A change and the time at which it was proposed.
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
    /// The group's monotonic clock, in milliseconds. Changes to a leader's wall clock do not affect it.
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
        /// Whether the queue must already exist (`true`) or must not (`false`). `None` accepts both.
        exists: Option<bool>,
    },
    /// Removes a queue that has nothing to run. Calls of cancelled batches may still end.
    DeleteQueue(QueueName),
    /// Resumes, pauses or drains a queue.
    SetPhase(QueueName, QueuePhase),
    /// Cancels a page of a queue's open batches, newest first, starting after the given one.
    Clear(QueueName, Option<BatchId>),
    /// Submits a batch with its first messages.
    Submit {
        /// The batch.
        batch: Box<NewBatch>,
        /// Messages, from the first on.
        messages: Vec<NewMessage>,
        /// Set on the last part of the upload, which makes the batch visible.
        completion: Option<Completion>,
    },
    /// Appends messages to an upload.
    Append {
        /// The batch.
        batch: BatchId,
        /// Index of the first of these messages.
        from: u32,
        /// Messages.
        messages: Vec<NewMessage>,
        /// Set on the last part of the upload, which makes the batch visible.
        completion: Option<Completion>,
    },
    /// Appends to the payload of the last uploaded message.
    AppendPayload {
        /// The message.
        message: MessageId,
        /// Number of the part, from 1 on.
        part: u32,
        /// Bytes.
        bytes: Bytes,
    },
    /// Aborts an upload and removes its data.
    Discard(BatchId),
    /// Gives messages to a worker.
    Lease(LeaseRequest),
    /// These workers are alive.
    Heartbeat(Vec<WorkerBeat>),
    /// A worker has stopped: the messages that it has are given to others.
    EndWorker(WorkerId),
    /// Adds workers to a queue.
    AddWorkers(QueueName, u32),
    /// Stops a worker after its calls finish, and reduces its queue's worker count by one.
    DismissWorker {
        /// The worker.
        worker: WorkerId,
        /// Number of nodes, used to convert a per-node worker count to a cluster total.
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
    /// Records a webhook delivery attempt before it is made.
    ClaimDelivery {
        /// The batch.
        batch: BatchId,
        /// Which ending of the batch the webhook reports, starting at 1.
        ending: u32,
        /// Number of attempts that were made before.
        attempts: u32,
    },
    /// Records the outcome of a webhook delivery attempt.
    NoteDelivery {
        /// The batch.
        batch: BatchId,
        /// Which ending of the batch the webhook reports.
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
    /// Fires the timers that are due.
    Tick,
}

/// A worker's request for messages.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct LeaseRequest {
    /// The queue.
    pub queue: QueueName,
    /// The worker.
    pub worker: WorkerId,
    /// Maximum number of messages to lease.
    pub most: u32,
    /// The worker's request sequence number, starting at 1. A retry with the same number returns the same messages.
    pub number: u64,
}

/// A worker's heartbeat.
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
    /// The cursor to resume after. See [`Applied::Redriven`].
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
    /// Whether each report was accepted. A report with a stale lease is ignored.
    Reported(Vec<bool>),
    /// The number of requeued messages, and a cursor if there may be more.
    Redriven(u32, Option<DeadPlace>),
    /// The number of cancelled batches, and a cursor if there may be more.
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

/// Why a change was rejected.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, thiserror::Error)]
pub enum Refusal {
    /// No queue has this name.
    #[error("no such queue")]
    UnknownQueue,
    /// A queue has this name already.
    #[error("a queue with this name already exists")]
    QueueExists,
    /// The queue still has messages.
    #[error("the queue has {} open batches with {} waiting messages; clear it first", load.open_batches, load.waiting)]
    QueueInUse {
        /// Numbers of its messages.
        load: QueueLoad,
    },
    /// The queue takes no messages.
    #[error("the queue is draining and does not accept new messages")]
    Draining,
    /// The tenant has too many open messages, or tokens.
    #[error("the tenant's quota for this queue is exceeded: {messages} messages and {tokens} tokens are pending")]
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
    #[error("the idempotency key was already used for a different submission")]
    KeyReused,
    /// The batch has too many messages, or they are too large.
    #[error("the batch exceeds the maximum of 50,000 messages or 200 MiB")]
    TooLarge,
    /// No batch has this id.
    #[error("no such batch")]
    UnknownBatch,
    /// No message has this id.
    #[error("no such message")]
    UnknownMessage,
    /// The upload is over, or its parts are out of order.
    #[error("unexpected upload part: the upload has ended, or earlier parts are missing")]
    NotExpected,
    /// The batch is not over yet.
    #[error("the batch has not ended yet; cancel it first")]
    NotOver,
    /// The batch was cancelled, or has expired.
    #[error("the batch was cancelled or has expired; submit a new batch")]
    Closed,
    /// Another claimed the delivery, or it is over.
    #[error("the webhook delivery is not due")]
    NotDue,
    /// No file has this id.
    #[error("no such file")]
    UnknownFile,
    /// The file is too large.
    #[error("the file exceeds the maximum size of 200 MiB")]
    FileTooLarge,
    /// All files together are too large.
    #[error("the file storage quota is exceeded; delete unused files")]
    TooManyFiles,
    /// No worker has this id.
    #[error("no such worker")]
    UnknownWorker,
    /// The worker was dismissed and must stop.
    #[error("the worker was dismissed")]
    Dismissed,
    /// The lease is over.
    #[error("the message's lease has expired or was revoked")]
    StaleLease,
}
