//! What is done later.

use serde::{Deserialize, Serialize};

use crate::ids::{BatchId, FileId, MessageId, QueueName, WorkerId};

/// A timer's time, the entry that set it, and its number among those of the entry.
pub(crate) type TimerKey = (i64, u64, u32);

/// Something to be done later. What it is of may have changed since, or be gone.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Timer {
    /// A delayed message becomes ready.
    Wake(MessageId),
    /// A batch is held no longer.
    Release(BatchId),
    /// A worker was not heard in time.
    WorkerLate(WorkerId),
    /// An upload of a file may have been cut off, or the file be too old.
    AgeFile(FileId),
    /// The rest of a file's parts is removed.
    RemoveFile(FileId),
    /// A worker that has ended is forgotten, with what it told.
    ForgetWorker(WorkerId),
    /// A batch expires.
    Expire(BatchId),
    /// All messages of a batch have ended.
    Finalize(BatchId),
    /// An upload may have been cut off.
    Abandon(BatchId),
    /// An idempotency key is forgotten.
    ForgetKey(QueueName, String),
    /// A message goes on with giving up its key.
    LeaveKey(MessageId),
    /// The messages of a closed batch, from behind this one on, give up their keys.
    LeaveKeys(BatchId, Option<u32>),
    /// Payloads and answers of a batch are removed, if it has ended no more often since.
    Empty(BatchId, u32),
    /// A batch is removed, if it has ended no more often since.
    Remove(BatchId, u32),
}
