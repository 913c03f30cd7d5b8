//! Key-value storage for states that are too large for memory.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use tollgate_kv::{Read, Store, StoreError};

use crate::{Completion, GroupId, StorageError};

/// A transaction on records. It is rolled back if it fails.
pub type RecordChange = Box<dyn FnOnce(&mut dyn Store) -> Result<(), StoreError> + Send>;

/// A point-in-time view of records, unaffected by later changes.
pub type RecordView = Arc<dyn Read + Send + Sync>;

/// An ordered chunk of the records that will replace a group's current records.
#[derive(Clone, Debug)]
pub struct IncomingRecords {
    /// Whether this is the first chunk. If so, any chunks from an earlier transfer are discarded.
    pub is_first: bool,
    /// Keys and values.
    pub records: Vec<(Bytes, Bytes)>,
}

/// The record storage of one group.
///
/// Operations take effect in call order. A crash may roll back the most recent changes, as far as the last
/// [`sync`](Self::sync). Each change is atomic. Operations wait while the disk is full.
pub trait RecordStorage: Send + Sync + 'static {
    /// Applies a transaction. Its changes are readable when the completion resolves.
    ///
    /// # Errors
    /// [`StorageError::Failed`] when the change or the disk failed: every later operation fails, too.
    fn change(&self, change: RecordChange) -> Completion;

    /// Makes all earlier changes durable.
    ///
    /// # Errors
    /// See [`Self::change`].
    fn sync(&self) -> Completion;

    /// Returns a point-in-time view of the records. Blocks during a compaction, so a running node uses
    /// [`next_view`](Self::next_view).
    ///
    /// # Errors
    /// [`StorageError::Failed`].
    fn view(&self) -> Result<RecordView, StorageError>;

    /// Like [`view`](Self::view), but waits for a compaction without blocking the thread.
    ///
    /// # Errors
    /// [`StorageError::Failed`].
    fn next_view(&self) -> BoxFuture<'_, Result<RecordView, StorageError>> {
        Box::pin(ready(self.view()))
    }

    /// Stages a chunk of replacement records.
    ///
    /// # Errors
    /// See [`Self::change`]. After [`StorageError::NoSpaceForSnapshot`], the transfer must restart.
    fn receive(&self, records: IncomingRecords) -> Completion;

    /// Atomically replaces all records with the staged ones. The change is durable when the completion resolves.
    ///
    /// # Errors
    /// See [`Self::change`].
    fn install(&self) -> Completion;
}

/// Opens the records of groups.
pub trait RecordStorages: Send + Sync + 'static {
    /// Opens or creates a group's record storage. Dropping the handle closes it.
    ///
    /// # Errors
    /// Fails if the records cannot be read.
    fn open_records(&self, group: GroupId) -> BoxFuture<'static, Result<Arc<dyn RecordStorage>, StorageError>>;
}
