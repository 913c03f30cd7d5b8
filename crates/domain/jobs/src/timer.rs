//! The deferred actions that the state machine can schedule.

use serde::{Deserialize, Serialize};

use crate::ids::{BatchId, FileId, MessageId, QueueName, WorkerId};
use crate::provider_batch::ProviderBatchId;

/// A timer's due time, the index of the log entry that set it, and its sequence number within that entry.
pub(crate) type TimerKey = (i64, u64, u32);

/// A deferred action. Its target may have changed or been deleted by the time it fires.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Timer {
    /// Makes a delayed message ready.
    Wake(MessageId),
    /// Releases a held batch.
    Release(BatchId),
    /// Checks whether a worker's lease has expired.
    WorkerLate(WorkerId),
    /// Checks whether a file has expired or its upload was abandoned.
    AgeFile(FileId),
    /// Continues removing a file's parts.
    RemoveFile(FileId),
    /// Removes a stopped worker and its log.
    ForgetWorker(WorkerId),
    /// Expires a batch.
    Expire(BatchId),
    /// Finalizes a batch whose messages have all ended.
    Finalize(BatchId),
    /// Checks whether a batch upload was abandoned.
    Abandon(BatchId),
    /// Removes an expired idempotency key.
    ForgetKey(QueueName, String),
    /// Continues releasing a message's ordering key.
    LeaveKey(MessageId),
    /// Releases the ordering keys of a closed batch, starting after the given message.
    LeaveKeys(BatchId, Option<u32>),
    /// Removes a batch's payloads and responses, unless it was redriven since this ending.
    Empty(BatchId, u32),
    /// Removes a batch, unless it was redriven since this ending.
    Remove(BatchId, u32),
    /// Continues scheduling the messages of a queue's resumed batches.
    Restage(QueueName),
    /// Continues clearing a queue's account trouble, after the given batch.
    ClearTrouble(QueueName, BatchId),
    /// Seals a provider batch, or continues removing it.
    ProviderBatch(ProviderBatchId),
}
