//! The commands in a job group's Raft log, and their results.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_kv::Extended;
use tollgate_ledger::{LedgerBatch, UsageBatch};

use crate::files::NewFile;
use crate::ids::{BatchId, FileId, MessageId, QueueName, WorkerId};
use crate::message::{NewMessage, Report};
use crate::provider_batch::ProviderStep;
use crate::queue::{QueuePhase, QueueSettings};
use crate::tables::LogLine;
use crate::webhook::AttemptOutcome;
use crate::{Closed, Completion, NewBatch, QueueLoad, Usage};

/// A change and the time at which it was proposed.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Command {
    /// When the change was proposed.
    pub time: Time,
    /// The change to apply.
    pub change: Change,
}

/// The time of a change.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Time {
    /// The group's monotonic clock, in milliseconds. Changes to a leader's wall clock do not affect it.
    pub now_ms: i64,
    /// The leader's wall clock, in Unix milliseconds. Used for display.
    pub unix_ms: i64,
}

/// A change to a job group's state.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Change {
    /// Creates a queue or replaces its settings.
    PutQueue {
        /// The queue.
        queue: QueueName,
        /// The complete settings.
        settings: Box<QueueSettings>,
        /// Whether the queue must already exist (`true`) or must not (`false`). `None` accepts both.
        exists: Option<bool>,
    },
    /// Deletes a queue that has nothing left to run. In-flight calls of cancelled batches can still finish.
    DeleteQueue(QueueName),
    /// Resumes, pauses or drains a queue.
    SetPhase(QueueName, QueuePhase),
    /// Cancels a page of a queue's open batches, newest first, starting after the given one.
    Clear(QueueName, Option<BatchId>),
    /// Submits a batch with its first messages.
    Submit {
        /// The batch.
        batch: Box<NewBatch>,
        /// The first messages of the batch.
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
        /// The messages to append.
        messages: Vec<NewMessage>,
        /// Set on the last part of the upload, which makes the batch visible.
        completion: Option<Completion>,
    },
    /// Appends to the payload of the last uploaded message.
    AppendPayload {
        /// The message.
        message: MessageId,
        /// The part number, starting at 1.
        part: u32,
        /// The part's contents.
        bytes: Bytes,
    },
    /// Aborts an upload and removes its data.
    Discard(BatchId),
    /// Leases messages to a worker.
    Lease(LeaseRequest),
    /// Renews the leases of these workers.
    Heartbeat(Vec<WorkerBeat>),
    /// Marks a worker as stopped and reclaims its messages.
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
    /// Stores part of a large response ahead of the worker's report.
    AppendAnswer {
        /// The message.
        message: MessageId,
        /// The lease's fencing token.
        lease: u64,
        /// The part number, starting at 0.
        part: u32,
        /// The part's contents.
        bytes: Bytes,
    },
    /// Records the results of leased messages.
    Report(Vec<Report>),
    /// Cancels a batch. Its waiting messages never run.
    Cancel(BatchId),
    /// Cancels a message, even if it is leased.
    CancelMessage(MessageId),
    /// Requeues failed messages.
    Redrive(Redrive),
    /// Deletes an ended batch and all of its data.
    Delete(BatchId),
    /// Records a webhook delivery attempt before it is made.
    ClaimDelivery {
        /// The batch.
        batch: BatchId,
        /// Which ending of the batch the webhook reports, starting at 1.
        ending: u32,
        /// Number of earlier attempts.
        attempts: u32,
    },
    /// Records the outcome of a webhook delivery attempt.
    NoteDelivery {
        /// The batch.
        batch: BatchId,
        /// Which ending of the batch the webhook reports.
        ending: u32,
        /// The attempt's outcome.
        outcome: AttemptOutcome,
    },
    /// Appends a part to a file upload.
    AppendFile {
        /// The file. The first part creates it.
        file: Box<NewFile>,
        /// The part number, starting at 0.
        part: u32,
        /// The part's contents.
        bytes: Bytes,
        /// Whether this is the last part, which makes the file visible.
        is_last: bool,
    },
    /// Removes a file.
    DeleteFile(FileId),
    /// Fires the timers that are due.
    Tick,
    /// Adds entries to the spend ledger.
    Ledger(LedgerBatch),
    /// A change with its extension. The first one switches the group to the extended rules.
    /// The variants below occur only inside it. See [`Change::extended`].
    Extended(Box<Extended<Self>>),
    /// Runs the messages that a batch's cancellation or expiry ended. For a running batch, only sets the given values.
    Resume {
        /// The batch.
        batch: BatchId,
        /// Milliseconds until waiting messages expire. `None` restarts the period of the submission, if it had one.
        expires_in_ms: Option<i64>,
        /// The new maximum cost, which includes earlier calls. `None` keeps the current one.
        max_cost_micros: Option<u64>,
    },
    /// Marks a bit set of an ended batch's output files as deleted: 1 for successes and 2 for errors. Deleting both
    /// removes the payloads and results.
    DeleteOutput(BatchId, u8),
    /// Reserves part of the batch's maximum cost for a call, until the message's report.
    ReserveCost {
        /// The message.
        message: MessageId,
        /// The lease's fencing token.
        lease: u64,
        /// The highest possible cost of the call, in millionths of the pricing currency.
        micros: u64,
    },
    /// Releases a queue's batches that have account trouble, without changing the queue's phase.
    ClearTrouble(QueueName),
    /// Replaces the encrypted secrets of a batch's webhook, if the batch exists and has one.
    SetWebhookSecrets(BatchId, Vec<u8>),
    /// Changes a provider batch.
    ProviderBatch(Box<ProviderStep>),
    /// Adds the usage of calls whose messages were cancelled while they ran. The itemized rules take it from the report.
    BillCancelled(Vec<(MessageId, Usage)>),
    /// Adds the usage of limits to the ledger.
    RecordUsage(UsageBatch),
    /// Removes the ledger's queued warnings up to this number.
    DropWarnings(u64),
    /// Like [`Change::Extended`]. The first one switches the group to the itemized rules.
    Itemized(Box<Extended<Self>>),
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
    /// The worker's queue.
    pub queue: QueueName,
    /// Log lines since the last heartbeat.
    pub log: Vec<LogLine>,
}

/// Maximum length of a worker log line, in characters.
pub const MAX_LOG_LINE_CHARACTERS: usize = 200;

/// A request to requeue failed messages.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Redrive {
    /// The queue.
    pub queue: QueueName,
    /// The messages to requeue.
    pub selection: Selection,
    /// The cursor to resume after. See [`Applied::Redriven`].
    pub after: Option<DeadPlace>,
}

/// A position in a queue's list of failed messages, used as a cursor.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct DeadPlace {
    /// The submission order of the message's batch.
    pub order: u64,
    /// The message's index in the batch.
    pub index: u32,
}

/// Selection of failed messages.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Selection {
    /// All failed messages in the queue.
    All,
    /// The messages with this failure class.
    Class(String),
    /// The failed messages of this batch.
    Batch(BatchId),
    /// The messages with these IDs.
    Messages(Vec<MessageId>),
}

/// Result of a change.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Applied {
    /// The change was applied, or had already been applied.
    Done,
    /// The queue was created.
    Created,
    /// The ID of the new batch, or of an earlier batch with the same idempotency key.
    Submitted(BatchId),
    /// The messages leased to the worker.
    Leased(Vec<LeasedMessage>),
    /// Whether each report was accepted. Of a report with a stale lease, only the cost counts.
    Reported(Vec<bool>),
    /// The number of requeued messages, and a cursor if there may be more.
    Redriven(u32, Option<DeadPlace>),
    /// The number of cancelled batches, and a cursor if there may be more.
    Cleared(u32, Option<BatchId>),
    /// The change was rejected.
    Refused(Refusal),
    /// The queue and cause of each batch that a tick ended. Only the leader sees this result.
    Finalized(Vec<(QueueName, Option<Closed>)>),
}

/// A message leased to a worker.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LeasedMessage {
    /// The message.
    pub id: MessageId,
    /// The lease's fencing token, which the report must include.
    pub lease: u64,
    /// The attempt number, starting at 1.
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
        /// The queue's message counts.
        load: QueueLoad,
    },
    /// The queue is draining and rejects new messages.
    #[error("the queue is draining and does not accept new messages")]
    Draining,
    /// The submission would exceed the tenant's message or token quota.
    #[error("the tenant's quota for this queue is exceeded: {messages} messages and {tokens} tokens are pending")]
    QuotaExceeded {
        /// The tenant's unfinished messages, excluding the rejected ones.
        messages: u64,
        /// Estimated tokens of the unfinished messages.
        tokens: u64,
    },
    /// The batch by itself exceeds the tenant's quota.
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
    /// The upload has ended, or its parts are out of order.
    #[error("unexpected upload part: the upload has ended, or earlier parts are missing")]
    NotExpected,
    /// The batch has not ended.
    #[error("the batch has not ended yet; cancel it first")]
    NotOver,
    /// The batch was cancelled, or has expired.
    #[error("the batch was cancelled or has expired; resume it or submit a new batch")]
    Closed,
    /// A webhook delivery or a step of a provider batch is not due yet, is already claimed or has finished.
    #[error("the step is not due")]
    NotDue,
    /// No file has this id.
    #[error("no such file")]
    UnknownFile,
    /// The file is too large.
    #[error("the file exceeds the maximum size of 200 MiB")]
    FileTooLarge,
    /// The file storage quota is exceeded.
    #[error("the file storage quota is exceeded; delete unused files")]
    TooManyFiles,
    /// No worker has this id.
    #[error("no such worker")]
    UnknownWorker,
    /// The worker was dismissed and must stop.
    #[error("the worker was dismissed")]
    Dismissed,
    /// The lease has expired or was revoked.
    #[error("the message's lease has expired or was revoked")]
    StaleLease,
    /// The call could exceed the batch's maximum cost.
    #[error("the call could exceed the batch's maximum cost")]
    OverMaxCost,
    /// Retention has deleted the payloads and results.
    #[error("the batch's requests and results have expired and were deleted; submit a new batch")]
    ResultsExpired,
}
