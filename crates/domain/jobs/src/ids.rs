//! Names and ids of queues, batches, messages and workers.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use tollgate_kv::Key;

/// An invalid name or ID.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum IdError {
    /// An invalid queue name.
    #[error("a queue name must have 1 to 64 characters of A-Z a-z 0-9 _ . - and must not start with a dot")]
    QueueName,
    /// An invalid batch ID.
    #[error("a batch ID must be `batch_` followed by 32 hexadecimal digits")]
    Batch,
    /// An invalid worker ID.
    #[error("a worker ID must be `worker_` followed by a node number, `_` and 16 hexadecimal digits")]
    Worker,
    /// An invalid file ID.
    #[error("a file ID must be `file-` followed by 32 hexadecimal digits")]
    File,
    /// An invalid message ID.
    #[error("a message ID must be `msg_` followed by 32 hexadecimal digits, `_` and a number")]
    Message,
}

/// A queue name: 1 to 64 characters of `[A-Za-z0-9_.-]`, which are safe in URL paths and metric labels.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct QueueName(String);

impl QueueName {
    /// Validates a queue name.
    ///
    /// # Errors
    /// Fails if the name is empty, is too long or has invalid characters. A leading dot is also invalid, because URL
    /// normalization removes dot segments.
    pub fn new(name: impl Into<String>) -> Result<Self, IdError> {
        let name = name.into();
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
        let is_valid = (1..=64).contains(&name.len()) && name.bytes().all(fits) && !name.starts_with('.');
        if is_valid { Ok(Self(name)) } else { Err(IdError::QueueName) }
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Key for QueueName {
    fn encode(&self, bytes: &mut Vec<u8>) {
        self.0.encode(bytes);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        String::decode(bytes).map(Self)
    }
}

/// A batch ID: the creation time (48 bits of Unix milliseconds), the job group (8 bits) and 72 random bits.
///
/// The submitting node chooses the ID, so that a retried proposal is recognized.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct BatchId(u128);

impl BatchId {
    /// Creates the ID of a new batch in a job group.
    pub fn new(unix_ms: i64, group: u8, random: u128) -> Self {
        let time = u128::from(unix_ms.max(0).cast_unsigned()) & ((1 << 48) - 1);
        Self(time << 80 | u128::from(group) << 72 | random & ((1 << 72) - 1))
    }

    /// Returns the creation time, in Unix milliseconds.
    pub fn unix_ms(self) -> i64 {
        (self.0 >> 80) as i64
    }

    /// Returns the number of the job group that stores the batch.
    pub fn group(self) -> u8 {
        (self.0 >> 72) as u8
    }

    /// Returns the ID of the batch's message at `index`.
    pub fn message(self, index: u32) -> MessageId {
        MessageId { batch: self, index }
    }
}

impl fmt::Display for BatchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch_{:032x}", self.0)
    }
}

impl FromStr for BatchId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        text.strip_prefix("batch_").and_then(hexadecimal).map(Self).ok_or(IdError::Batch)
    }
}

/// Sorts batches newest first, which is the listing order.
impl Key for BatchId {
    fn encode(&self, bytes: &mut Vec<u8>) {
        (!self.0).encode(bytes);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        u128::decode(bytes).map(|id| Self(!id))
    }
}

/// A file ID, with the same layout as a batch ID.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct FileId(BatchId);

impl FileId {
    /// Creates the ID of a new file in a job group.
    pub fn new(unix_ms: i64, group: u8, random: u128) -> Self {
        Self(BatchId::new(unix_ms, group, random))
    }

    /// Returns the number of the job group that stores the file.
    pub fn group(self) -> u8 {
        self.0.group()
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "file-{:032x}", self.0.0)
    }
}

impl FromStr for FileId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let id = text.strip_prefix("file-").and_then(hexadecimal);
        id.map(|id| Self(BatchId(id))).ok_or(IdError::File)
    }
}

/// Sorts files newest first, which is the listing order.
impl Key for FileId {
    fn encode(&self, bytes: &mut Vec<u8>) {
        self.0.encode(bytes);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        BatchId::decode(bytes).map(Self)
    }
}

/// A message ID: a batch and an index in that batch.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct MessageId {
    /// The batch.
    pub batch: BatchId,
    /// The index in the batch, starting at 0.
    pub index: u32,
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "msg_{:032x}_{}", self.batch.0, self.index)
    }
}

impl FromStr for MessageId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let parts = text.strip_prefix("msg_").and_then(|rest| rest.split_once('_'));
        let (batch, index) = parts.ok_or(IdError::Message)?;
        let batch = hexadecimal(batch).map(BatchId).ok_or(IdError::Message)?;
        let is_number = index.bytes().all(|byte| byte.is_ascii_digit());
        let index = index.parse().ok().filter(|_| is_number).ok_or(IdError::Message)?;
        Ok(Self { batch, index })
    }
}

impl Key for MessageId {
    fn encode(&self, bytes: &mut Vec<u8>) {
        (self.batch, self.index).encode(bytes);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let (batch, index) = Key::decode(bytes)?;
        Some(Self { batch, index })
    }
}

/// A worker ID.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct WorkerId {
    /// The number of the node that runs the worker.
    pub node: u64,
    /// A random value chosen when the worker starts.
    pub random: u64,
}

impl WorkerId {
    /// Holds the leases of the messages in provider batches. It runs on no node, and its leases do not expire.
    pub const PROVIDER: Self = Self { node: u64::MAX, random: 0 };
}

impl fmt::Display for WorkerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "worker_{}_{:016x}", self.node, self.random)
    }
}

impl FromStr for WorkerId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let parts = text.strip_prefix("worker_").and_then(|rest| rest.split_once('_')).ok_or(IdError::Worker)?;
        let id = Self {
            node: parts.0.parse().map_err(|_| IdError::Worker)?,
            random: u64::from_str_radix(parts.1, 16).map_err(|_| IdError::Worker)?,
        };
        // Accept only the canonical form.
        if id.to_string() == text { Ok(id) } else { Err(IdError::Worker) }
    }
}

impl Key for WorkerId {
    fn encode(&self, bytes: &mut Vec<u8>) {
        (self.node, self.random).encode(bytes);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let (node, random) = Key::decode(bytes)?;
        Some(Self { node, random })
    }
}

fn hexadecimal(digits: &str) -> Option<u128> {
    let is_id = digits.len() == 32 && digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    u128::from_str_radix(digits, 16).ok().filter(|_| is_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_read_as_they_are_written_and_nothing_else_is() {
        let batch = BatchId::new(1_798_000_000_000, 3, u128::MAX);
        let message = batch.message(17);
        assert_eq!(batch.group(), 3);
        assert_eq!(batch.to_string().parse(), Ok(batch));
        assert_eq!(message.to_string().parse(), Ok(message));
        let worker = WorkerId { node: 12, random: 7 };
        assert_eq!(worker.to_string().parse(), Ok(worker));
        for wrong in ["worker_12", "worker_012_0000000000000007", "worker_12_7", "worker_12_000000000000000G"] {
            assert_eq!(wrong.parse::<WorkerId>(), Err(IdError::Worker), "{wrong}");
        }
        let file = FileId::new(1_798_000_000_000, 3, u128::MAX);
        assert_eq!((file.group(), file.to_string().parse()), (3, Ok(file)));
        assert_eq!(batch.to_string().parse::<FileId>(), Err(IdError::File));
        let (batch, message) = (batch.to_string(), message.to_string());
        for wrong in ["", "batch_", &batch[1..], &batch[..37], &format!("{batch}0"), &batch.to_uppercase()] {
            assert_eq!(wrong.parse::<BatchId>(), Err(IdError::Batch), "{wrong}");
        }
        for wrong in ["msg_", &message[..36], &format!("{message}x"), &message.replace("_17", "_+17"), &batch] {
            assert_eq!(wrong.parse::<MessageId>(), Err(IdError::Message), "{wrong}");
        }
    }

    #[test]
    fn later_batches_come_first() {
        let key = |id: BatchId| {
            let mut bytes = Vec::new();
            id.encode(&mut bytes);
            assert_eq!(BatchId::decode(&mut &bytes[..]), Some(id));
            bytes
        };
        assert!(key(BatchId::new(2, 0, 0)) < key(BatchId::new(1, 9, 9)));
    }

    #[test]
    fn names_of_queues_can_stand_in_a_path() {
        for (name, is_valid) in [("mail.bulk-2", true), ("", false), (".x", false), ("a/b", false), ("ü", false)] {
            assert_eq!(QueueName::new(name).is_ok(), is_valid, "{name}");
        }
        assert!(QueueName::new("q".repeat(64)).is_ok() && QueueName::new("q".repeat(65)).is_err());
    }
}
