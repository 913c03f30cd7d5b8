//! The type-erased interfaces through which openraft uses a group's state, in memory or on disk.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tollgate_storage::{IncomingRecords, Progress, RecordView};

use crate::type_config::{Entry, EntryContent, LogId, Payload, SnapshotMeta, StoredMembership};

/// Replaces the state by that of a decoded snapshot.
pub(crate) type Install = Box<dyn FnOnce() + Send>;

/// The interface shared by in-memory and on-disk group states.
pub(crate) trait GroupState: Send + Sync + 'static {
    /// Returns the last applied log ID and the membership.
    fn applied(&self) -> (Option<LogId>, StoredMembership);

    /// Returns the approximate snapshot size in bytes.
    fn encoded_bytes(&self) -> usize;

    /// Subscribes to state changes.
    fn watch(&self) -> watch::Receiver<u64>;

    /// Returns whether the state was converted from encoding 3 since the last snapshot.
    fn has_unsaved_conversion(&self) -> bool {
        false
    }
}

/// The type-erased interface through which openraft uses an in-memory state.
pub(crate) trait ReplicatedState: GroupState {
    /// Applies an entry. Returns the command's encoded result if `is_wanted` is set.
    fn apply(&self, log_id: LogId, content: &EntryContent, is_wanted: bool) -> io::Result<Payload>;

    /// Encodes a copy of the state. Only the copying blocks entries, and it is about a hundred times faster than
    /// encoding. Both take too long for a thread that serves requests.
    fn snapshot(&self, progress: Progress<'_>) -> (SnapshotMeta, Bytes);

    /// Decodes a snapshot, and returns a closure that installs it.
    fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install>;
}

/// The type-erased interface through which openraft uses an on-disk state.
pub(crate) trait StoredState: GroupState {
    /// Applies entries in one transaction. Returns the result of each flagged entry, and empty payloads for the others.
    fn apply(self: Arc<Self>, entries: Vec<(Entry, bool)>) -> BoxFuture<'static, io::Result<Vec<Payload>>>;

    /// Syncs the records and returns a point-in-time view of them.
    fn synced_view(self: Arc<Self>) -> BoxFuture<'static, io::Result<(SnapshotMeta, RecordView)>>;

    /// Stages a part of an incoming snapshot.
    fn receive(&self, part: IncomingRecords) -> BoxFuture<'static, io::Result<()>>;

    /// Replaces the state with the staged snapshot.
    fn install(self: Arc<Self>) -> BoxFuture<'static, io::Result<()>>;
}
