//! A group's state behind a translation of its commands and snapshots.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use tollgate_raft::codec::DecodeError;
use tollgate_raft::group_state::{
    EntryContent, GroupState, Install, LogId, Payload, ReplicatedState, SnapshotMeta, StoredMembership,
};
use tollgate_storage::Progress;

/// Translates between what a group stores and what its state reads and writes.
pub(crate) trait Translation: Send + Sync + 'static {
    /// Returns `None` for a command that no longer has any effect.
    fn read_command(&self, stored: &Bytes) -> Result<Option<Bytes>, DecodeError>;

    fn read_snapshot<'a>(&self, stored: &'a [u8]) -> Result<Cow<'a, [u8]>, DecodeError>;

    /// Returns `None` for a command that must wait until the cluster version has risen.
    fn write_command(&self, command: Bytes) -> Option<Bytes> {
        Some(command)
    }

    fn write_snapshot(&self, snapshot: Bytes) -> Bytes {
        snapshot
    }
}

pub(crate) struct Translated<T> {
    pub(crate) state: Arc<dyn ReplicatedState>,
    pub(crate) translation: T,
}

impl<T: Translation> GroupState for Translated<T> {
    fn applied(&self) -> (Option<LogId>, StoredMembership) {
        self.state.applied()
    }

    fn encoded_bytes(&self) -> usize {
        self.state.encoded_bytes()
    }

    fn watch(&self) -> watch::Receiver<u64> {
        self.state.watch()
    }
}

impl<T: Translation> ReplicatedState for Translated<T> {
    fn prepare(&self, command: Payload) -> Option<Payload> {
        self.translation.write_command(command.0).map(Payload)
    }

    fn apply(&self, log_id: LogId, content: &EntryContent, is_wanted: bool) -> io::Result<Payload> {
        let EntryContent::Normal(stored) = content else { return self.state.apply(log_id, content, is_wanted) };
        let command = self.translation.read_command(&stored.0)?.map(Payload);
        self.state.apply(log_id, &command.map_or(EntryContent::Blank, EntryContent::Normal), is_wanted)
    }

    fn snapshot(&self, progress: Progress<'_>) -> (SnapshotMeta, Bytes) {
        let (meta, snapshot) = self.state.snapshot(progress);
        (meta, self.translation.write_snapshot(snapshot))
    }

    fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install> {
        Arc::clone(&self.state).decode(&self.translation.read_snapshot(snapshot)?)
    }
}
