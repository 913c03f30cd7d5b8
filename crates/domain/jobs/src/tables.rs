//! The key-value tables of a job group. Table 0 is reserved for the applied log position, and 64 to 95 for the ledger.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_kv::Table;

use crate::batch::{Batch, Progress};
use crate::details::BatchOptions;
use crate::flow::{Flow, Line};
use crate::ids::{BatchId, MessageId, QueueName, WorkerId};
use crate::message::Message;
use crate::provider_batch::{Member, ProviderBatch, ProviderBatchId, Throttle};
use crate::queue::{Queue, QueueLoad};
use crate::timer::{Timer, TimerKey};
use crate::webhook::Delivery;

/// Queues.
pub(crate) const QUEUES: Table<QueueName, Queue> = Table::extensible(1);
/// Message counts by queue.
pub(crate) const LOADS: Table<QueueName, QueueLoad> = Table::new(2);
/// Batches, newest first.
pub(crate) const BATCHES: Table<BatchId, Batch> = Table::new(3);
/// Batch progress.
pub(crate) const PROGRESS: Table<BatchId, Progress> = Table::extensible(4);
/// Batches of a queue that have not ended.
pub(crate) const OPEN_BATCHES: Table<(QueueName, BatchId), ()> = Table::new(5);
/// Messages, without their payloads.
pub(crate) const MESSAGES: Table<MessageId, Message> = Table::extensible(6);
/// Message payloads, in parts.
pub(crate) const PAYLOADS: Table<(MessageId, u32), Bytes> = Table::new(7);
/// Responses, by message, attempt and part.
pub(crate) const ANSWERS: Table<(MessageId, u32, u32), Bytes> = Table::new(8);
/// Token estimates of ready messages, by batch, priority, postponement count and index. May include messages that have
/// since ended.
pub(crate) const READY: Table<(BatchId, u8, u32, u32), u32> = Table::new(9);
/// Batches with ready messages by queue, tenant, priority and the batch's order.
pub(crate) const LINES: Table<(QueueName, String, u8, u64), Line> = Table::new(10);
/// Scheduling state of tenants that have a backlog or are ahead in virtual time.
pub(crate) const FLOWS: Table<(QueueName, String), Flow> = Table::new(11);
/// Open messages and tokens of tenants.
pub(crate) const OPEN: Table<(QueueName, String), Open> = Table::new(12);
/// The message that holds each ordering key. It is running or runs next.
pub(crate) const KEYS: Table<(QueueName, String), MessageId> = Table::new(13);
/// Messages blocked by an ordering key, in submission order.
pub(crate) const PARKED: Table<(QueueName, String, u64, u32), BatchId> = Table::new(14);
/// The ordering key that each message holds.
pub(crate) const HELD: Table<MessageId, (QueueName, String)> = Table::new(15);
/// Workers.
pub(crate) const WORKERS: Table<WorkerId, WorkerLease> = Table::new(16);
/// Leased messages, by worker.
pub(crate) const LEASED: Table<(WorkerId, MessageId), ()> = Table::new(17);
/// Messages that failed, by queue, order of the batch, and index.
pub(crate) const DEAD: Table<(QueueName, u64, u32), DeadLetter> = Table::new(18);
/// Timers, by due time and sequence number.
pub(crate) const TIMERS: Table<TimerKey, Timer> = Table::new(19);
/// Submissions by their idempotency keys.
pub(crate) const SUBMISSIONS: Table<(QueueName, String), Submission> = Table::new(20);
/// Webhook deliveries, by batch and ending number.
pub(crate) const DELIVERIES: Table<(BatchId, u32), Delivery> = Table::extensible(21);
/// Pending webhook deliveries, by due time.
pub(crate) const DUE_DELIVERIES: Table<(i64, BatchId, u32), ()> = Table::new(22);

/// Worker logs, oldest line first.
pub(crate) const WORKER_LOGS: Table<WorkerId, Vec<LogLine>> = Table::new(24);

/// Stopped workers, retained to reject their late requests.
pub(crate) const ENDED_WORKERS: Table<WorkerId, ()> = Table::new(28);

/// The options of batches that have any. They can be large, so they are separate from the frequently read batch.
pub(crate) const OPTIONS: Table<BatchId, BatchOptions> = Table::new(30);
/// Open messages by ordering key, in submission order. May include messages of closed batches.
pub(crate) const KEY_ORDER: Table<(QueueName, String, u64, u32), BatchId> = Table::new(31);
/// The provider's error for each running batch with account trouble.
pub(crate) const TROUBLED: Table<(QueueName, BatchId), String> = Table::new(32);
/// Resumed batches that are not fully scheduled yet, each with the index of the last restaged message.
pub(crate) const RESUMING: Table<(QueueName, BatchId), Option<u32>> = Table::new(33);

/// Provider batches, by batch.
pub(crate) const PROVIDER_BATCHES: Table<ProviderBatchId, ProviderBatch> = Table::new(34);
/// The messages of provider batches, by their index in the batch.
pub(crate) const MEMBERS: Table<(ProviderBatchId, u32), Member> = Table::new(35);
/// The units that all members have reserved from each budget bucket.
pub(crate) const BUDGET_HOLDS: Table<u128, u128> = Table::new(36);
/// The throttles of batches that have one.
pub(crate) const THROTTLES: Table<BatchId, Throttle> = Table::new(37);
/// The lasting problems of provider batches.
pub(crate) const STUCK: Table<(QueueName, ProviderBatchId), String> = Table::new(38);
/// When a rate limit next admits a message of the batch, on the group's clock.
pub(crate) const LINGERING: Table<BatchId, i64> = Table::new(39);

/// The attempts whose lease ended before their report, by message and lease.
pub(crate) const UNREPORTED: Table<(MessageId, u64), Unreported> = Table::new(40);
/// The idempotency keys that have outlived their first day, by the batch whose results they last for.
pub(crate) const KEPT_KEYS: Table<BatchId, (QueueName, String)> = Table::new(41);

/// An attempt whose cost is not known yet.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Unreported {
    pub(crate) worker: WorkerId,
    /// Its reservation, which counts towards the batch's maximum cost.
    pub(crate) micros: u64,
}

/// Open messages and tokens of a tenant in a queue.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Open {
    pub(crate) messages: u64,
    pub(crate) tokens: u64,
}

/// A worker's registration. If it expires, the worker loses its leased messages.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct WorkerLease {
    /// Queue of the worker.
    pub queue: QueueName,
    /// When the lease expires without a heartbeat, in milliseconds on the group's clock.
    pub until_ms: i64,
    /// Time of the last heartbeat, in Unix milliseconds.
    pub heard_unix_ms: i64,
    /// Whether the worker must stop after its calls finish.
    pub is_dismissed: bool,
    /// The sequence number of the last lease request, and the fencing token that it received.
    pub(crate) last_request: (u64, u64),
}

/// A line of a worker's log.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LogLine {
    /// Time of the line, in Unix milliseconds.
    pub unix_ms: i64,
    /// Text of up to [`MAX_LOG_LINE_CHARACTERS`](crate::MAX_LOG_LINE_CHARACTERS).
    pub text: String,
}

/// A message that failed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct DeadLetter {
    /// The message's batch.
    pub batch: BatchId,
    /// Class of the last failure.
    pub class: String,
}

/// A submission with an idempotency key.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Submission {
    pub(crate) batch: BatchId,
    pub(crate) digest: [u8; 32],
}
