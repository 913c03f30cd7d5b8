//! The type-erased interfaces through which openraft uses a group's state, in memory or on disk.
//!
//! A state reads and writes one format. An [`Adapter`] may stand between it and the log, to translate other formats.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tollgate_storage::{IncomingRecords, Progress, RecordView, Snapshot};

use crate::type_config::Entry;
pub use crate::type_config::{EntryContent, LogId, Payload, SnapshotMeta, StoredMembership};

/// Wraps an empty state before its group opens. The log and the snapshots then use only the result.
pub type Adapter = Box<dyn FnOnce(Arc<dyn ReplicatedState>) -> Arc<dyn ReplicatedState> + Send>;

/// Replaces the state by that of a decoded snapshot.
pub type Install = Box<dyn FnOnce(SnapshotSource) + Send>;

/// Where a snapshot comes from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SnapshotSource {
    /// This node's disk, so the time of its last command was not observed.
    Disk,
    /// The group's leader.
    Leader,
}

/// The interface shared by in-memory and on-disk group states.
pub trait GroupState: Send + Sync + 'static {
    /// Returns the last applied log ID and the membership.
    fn applied(&self) -> (Option<LogId>, StoredMembership);

    /// Returns the approximate snapshot size in bytes.
    fn encoded_bytes(&self) -> usize;

    /// Subscribes to state changes.
    fn watch(&self) -> watch::Receiver<u64>;

    /// Returns whether a snapshot is due although the log has not grown.
    fn needs_snapshot(&self) -> bool {
        false
    }
}

/// The type-erased interface through which openraft uses an in-memory state.
pub trait ReplicatedState: GroupState {
    /// Returns a proposed command as the log stores it, or `None` if some replica could not read it.
    fn prepare(&self, command: Payload) -> Option<Payload> {
        Some(command)
    }

    /// Applies an entry. Returns the command's encoded result if `is_wanted` is set.
    ///
    /// # Errors
    /// Fails if the command is malformed, which stops the replica.
    fn apply(&self, log_id: LogId, content: &EntryContent, is_wanted: bool) -> io::Result<Payload>;

    /// Encodes a copy of the state. Only the copying blocks entries, and it is about a hundred times faster than
    /// encoding. Both take too long for a thread that serves requests.
    fn snapshot(&self, progress: Progress<'_>) -> (SnapshotMeta, Bytes);

    /// Decodes a snapshot, and returns a closure that installs it.
    ///
    /// # Errors
    /// Fails if the snapshot is malformed.
    fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install>;

    /// Called once the stored entries are applied, before anything reads the state.
    ///
    /// # Errors
    /// Fails if those entries do not yield a valid state.
    fn finish_opening(&self) -> io::Result<()> {
        Ok(())
    }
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

/// Wraps an empty state with `adapter`, and restores it from the stored `snapshot` if there is one.
pub(crate) fn restore(
    state: Arc<dyn ReplicatedState>,
    adapter: Adapter,
    snapshot: Option<Snapshot>,
) -> io::Result<Arc<dyn ReplicatedState>> {
    let adapted = adapter(state);
    if let Some(snapshot) = snapshot {
        Arc::clone(&adapted).decode(&snapshot.data)?(SnapshotSource::Disk);
    }
    Ok(adapted)
}
