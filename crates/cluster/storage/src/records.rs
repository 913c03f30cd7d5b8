//! States that are too large for memory.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use tollgate_kv::{Read, Store, StoreError};

use crate::{Completion, GroupId, StorageError};

/// A change of records. If it fails, nothing of it is kept.
pub type RecordChange = Box<dyn FnOnce(&mut dyn Store) -> Result<(), StoreError> + Send>;

/// Records as they were when the view was made, whatever is changed later.
pub type RecordView = Arc<dyn Read + Send + Sync>;

/// Some of the records that are to replace those of a group, in their order.
#[derive(Clone, Debug)]
pub struct IncomingRecords {
    /// Nothing was sent before: what may have come earlier is dropped.
    pub is_first: bool,
    /// Keys and values.
    pub records: Vec<(Bytes, Bytes)>,
}

/// Records of one group.
///
/// Operations take effect in the order in which they are called. A crash takes back what was changed since the last
/// [`sync`](Self::sync), all of it or some of the last changes, each as a whole. On a full disk operations wait.
pub trait RecordStorage: Send + Sync + 'static {
    /// Makes a change, which can be read when the completion resolves.
    ///
    /// # Errors
    /// [`StorageError::Failed`] when the change or the disk failed: every later operation fails, too.
    fn change(&self, change: RecordChange) -> Completion;

    /// Makes all earlier changes durable.
    ///
    /// # Errors
    /// See [`Self::change`].
    fn sync(&self) -> Completion;

    /// The records as they are now.
    ///
    /// # Errors
    /// [`StorageError::Failed`].
    fn view(&self) -> Result<RecordView, StorageError>;

    /// Takes some of the records that are to replace these.
    ///
    /// # Errors
    /// See [`Self::change`].
    fn receive(&self, records: IncomingRecords) -> Completion;

    /// Replaces all records by those that were received. It is durable when the completion resolves, and until then nothing has changed.
    ///
    /// # Errors
    /// See [`Self::change`].
    fn install(&self) -> Completion;
}

/// Opens the records of groups.
pub trait RecordStorages: Send + Sync + 'static {
    /// Opens the records of a group, or makes an empty set of them. They are closed when they are dropped.
    ///
    /// # Errors
    /// Records that cannot be read.
    fn open_records(&self, group: GroupId) -> BoxFuture<'static, Result<Arc<dyn RecordStorage>, StorageError>>;
}
