//! The storage interface that Raft uses.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;

#[cfg(doc)]
use crate::StorageError;
use crate::{Completion, GroupId, LogBatch, MetadataKey, Snapshot, SnapshotEncoder, StorageHealth};

/// Stores a log, metadata and one snapshot for each Raft group on a node.
///
/// Methods never block on disk I/O. They start operations in call order and return a [`Completion`]. Every
/// implementation passes the checks in `contract`.
///
/// - Batches are atomic, even across a crash.
/// - Log writes are prefix-durable: if a batch survives a crash, so do all earlier batches.
/// - Data covered by a completed [`sync`](Self::sync) or [`save_snapshot`](Self::save_snapshot) survives any crash.
pub trait Storage: Send + Sync + 'static {
    /// Writes `batch` after all earlier writes. The batch is readable when the completion resolves, but durable only
    /// after a later [`sync`](Self::sync). Waits while the disk is full.
    ///
    /// # Errors
    /// [`StorageError::Conflict`], [`StorageError::TooLarge`] and [`StorageError::Overloaded`] mean that nothing was
    /// written. [`StorageError::Failed`] means that the disk has failed.
    fn write(&self, batch: LogBatch) -> Completion;

    /// Makes all earlier writes durable by the time the completion resolves.
    ///
    /// # Errors
    /// After [`StorageError::Failed`] or [`StorageError::Overloaded`], writes since the last sync may not be durable.
    fn sync(&self) -> Completion;

    /// Does a [`write`](Self::write) and a [`sync`](Self::sync) as one operation.
    ///
    /// # Errors
    /// Those of either.
    fn write_synced(&self, batch: LogBatch) -> Completion {
        let (written, synced, (promise, completion)) = (self.write(batch), self.sync(), Completion::pending());
        written.on_resolved(|written| synced.on_resolved(|synced| promise.resolve(written.and(synced))));
        completion
    }

    /// Resolves when the write queue has capacity, which may take a long time on a full disk. A caller that awaits this
    /// before each write, and writes sequentially, never gets [`StorageError::Overloaded`].
    ///
    /// # Errors
    /// [`StorageError::Stopped`] if the storage closes during the wait.
    fn wait_for_capacity(&self) -> Completion {
        Completion::ready(Ok(()))
    }

    /// Returns the stored entries in `range`, in order, each with its index.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when an entry cannot be read back; [`StorageError::Overloaded`].
    fn entries(&self, group: GroupId, range: Range<u64>) -> Completion<Vec<(u64, Vec<u8>)>>;

    /// The first and last index in the log, or `None` when it is empty.
    fn log_bounds(&self, group: GroupId) -> Option<RangeInclusive<u64>>;

    /// Returns the metadata value for `key`, or `None` if it was never set.
    fn metadata(&self, group: GroupId, key: MetadataKey) -> Option<Vec<u8>>;

    /// Runs the encoder of a snapshot. A storage with its own threads keeps that work off the threads that serve requests.
    fn encode_snapshot(&self, encode: SnapshotEncoder) -> Completion<Bytes> {
        Completion::ready(Ok(encode(&mut |_| ())))
    }

    /// Atomically replaces the group's snapshot. The new snapshot is durable when the completion resolves. Until it is
    /// durable, the old one stays intact, even across a crash. Waits while the disk is full.
    ///
    /// # Errors
    /// [`StorageError::Overloaded`] or [`StorageError::Failed`]. The old snapshot remains.
    fn save_snapshot(&self, group: GroupId, snapshot: Snapshot) -> Completion;

    /// Returns the latest snapshot, or `None` if none was ever saved.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] if it is corrupt; [`StorageError::Failed`],
    /// [`StorageError::Overloaded`].
    fn load_snapshot(&self, group: GroupId) -> Completion<Option<Snapshot>>;

    /// Returns the groups whose old entries prevent log files from being reclaimed. Each should take a snapshot and
    /// purge its log. Delaying is safe, but the storage then rewrites those entries, which costs I/O.
    fn groups_to_purge(&self) -> Vec<GroupId>;

    /// Returns the current storage health.
    fn health(&self) -> StorageHealth;

    /// Resolves once [`health`](Self::health) reflects faults that no write has met yet, such as a deleted directory.
    ///
    /// # Errors
    /// [`StorageError::Failed`] or [`StorageError::Overloaded`].
    fn refresh_health(&self) -> Completion {
        Completion::ready(Ok(()))
    }
}
