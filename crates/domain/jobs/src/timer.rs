//! The deferred actions that the state machine can schedule.

use serde::{Deserialize, Serialize};

use crate::ids::{BatchId, FileId, MessageId, QueueName, WorkerId};

/// A timer's time, the entry that set it, and its number among those of the entry.
pub(crate) type TimerKey = (i64, u64, u32);

/// A deferred action. Its target may have changed or been deleted by the time it fires.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Timer {
    /// A delayed message becomes ready.
    Wake(MessageId),
    /// A batch is held no longer.
    Release(BatchId),
    /// Checks whether a worker's lease has expired.
    WorkerLate(WorkerId),
    /// An upload of a file may have been cut off, or the file be too old.
    AgeFile(FileId),
    /// The rest of a file's parts is removed.
    RemoveFile(FileId),
    /// Removes a stopped worker and its log.
    ForgetWorker(WorkerId),
    /// A batch expires.
    Expire(BatchId),
    /// All messages of a batch have ended.
    Finalize(BatchId),
    /// An upload may have been cut off.
    Abandon(BatchId),
    /// An idempotency key is forgotten.
    ForgetKey(QueueName, String),
    /// Continues releasing a message's ordering key.
    LeaveKey(MessageId),
    /// Releases the ordering keys of a closed batch, starting after the given message.
    LeaveKeys(BatchId, Option<u32>),
    /// Removes a batch's payloads and responses, unless it was redriven since this ending.
    Empty(BatchId, u32),
    /// Removes a batch, unless it was redriven since this ending.
    Remove(BatchId, u32),
}
