//! Atomic batches of log operations.

use crate::{GroupId, MetadataKey};

/// Operations on the logs of one or more groups, applied atomically and in insertion order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogBatch {
    operations: Vec<(GroupId, Operation)>,
}

/// An operation on one group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Appends entries, starting at `first_index`.
    Append { first_index: u64, entries: Vec<Vec<u8>> },
    /// Removes the entries at `index` and beyond.
    TruncateFrom { index: u64 },
    /// Removes the entries up to and including `index`.
    PurgeTo { index: u64 },
    /// Replaces the value of `key`.
    PutMetadata { key: MetadataKey, value: Vec<u8> },
    /// Records a saved snapshot's generation in the log metadata, so that its loss can be detected.
    SnapshotSaved { generation: u64 },
}

impl Operation {
    /// Returns whether the operation needs a prompt disk write. Other operations are buffered: see `disk::log_writer`.
    pub(crate) fn carries_entries(&self) -> bool {
        match self {
            Self::Append { .. } => true,
            Self::TruncateFrom { .. }
            | Self::PurgeTo { .. }
            | Self::PutMetadata { .. }
            | Self::SnapshotSaved { .. } => false,
        }
    }

    fn payload_bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(|entry| entry.len() + ENTRY_OVERHEAD_BYTES).sum(),
            Self::PutMetadata { value, .. } => value.len(),
            Self::TruncateFrom { .. } | Self::PurgeTo { .. } | Self::SnapshotSaved { .. } => 0,
        }
    }
}

/// Per-entry overhead for its index, location and framing.
const ENTRY_OVERHEAD_BYTES: usize = 24;
/// Per-operation overhead, excluding the payload.
const OPERATION_OVERHEAD_BYTES: usize = 32;

impl LogBatch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends entries with consecutive indexes, starting at `first_index`. Does nothing if `entries` is empty.
    ///
    /// The entries must directly follow the group's last entry. An empty log accepts any index after its purged range.
    /// To overwrite entries, truncate first.
    pub fn append(&mut self, group: GroupId, first_index: u64, entries: Vec<Vec<u8>>) -> &mut Self {
        if entries.is_empty() {
            return self;
        }
        self.push(group, Operation::Append { first_index, entries })
    }

    /// Removes the entries at `index` and beyond. Beyond the end of the log it does nothing.
    pub fn truncate_from(&mut self, group: GroupId, index: u64) -> &mut Self {
        self.push(group, Operation::TruncateFrom { index })
    }

    /// Removes the entries up to and including `index`, which may lie beyond the end of the log (after a snapshot was
    /// installed): the next append then starts at `index + 1` or later.
    pub fn purge_to(&mut self, group: GroupId, index: u64) -> &mut Self {
        self.push(group, Operation::PurgeTo { index })
    }

    /// Sets the group's metadata value for `key`.
    pub fn put_metadata(&mut self, group: GroupId, key: MetadataKey, value: Vec<u8>) -> &mut Self {
        self.push(group, Operation::PutMetadata { key, value })
    }

    /// Returns whether the batch has no operations.
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// Returns the approximate size in memory and on disk, in bytes. This is at least the payload size.
    pub fn approximate_bytes(&self) -> usize {
        let payload: usize = self.operations.iter().map(|(_, operation)| operation.payload_bytes()).sum();
        payload + self.operations.len() * OPERATION_OVERHEAD_BYTES
    }

    pub(crate) fn snapshot_saved(group: GroupId, generation: u64) -> Self {
        Self { operations: vec![(group, Operation::SnapshotSaved { generation })] }
    }

    pub(crate) fn operations(&self) -> &[(GroupId, Operation)] {
        &self.operations
    }

    pub(crate) fn into_operations(self) -> Vec<(GroupId, Operation)> {
        self.operations
    }

    pub(crate) fn carries_entries(&self) -> bool {
        self.operations.iter().any(|(_, operation)| operation.carries_entries())
    }

    fn push(&mut self, group: GroupId, operation: Operation) -> &mut Self {
        self.operations.push((group, operation));
        self
    }
}
