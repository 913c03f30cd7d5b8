//! Implements openraft's state machine interface: applies entries, and builds and installs snapshots.
//!
//! # Invariants
//!
//! - A snapshot is durable before openraft learns of it, and so before the log is purged up to it.
//! - An in-memory state saves a received snapshot before it installs it. An older snapshot never overwrites a newer
//!   one.
//! - A node builds one snapshot at a time, across all its groups.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt};
use openraft::alias::SnapshotOf;
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use tokio::sync::{Semaphore, oneshot};
use tollgate_storage::{GroupId, Progress, Snapshot, Storage};

use crate::codec::{decode, encode};
use crate::events::{Events, GroupEvent};
use crate::group_state::{GroupState, ReplicatedState, SnapshotSource, StoredState};
use crate::planted::Planted;
use crate::type_config::{LogId, SnapshotData, SnapshotMeta, StoredMembership, TypeConfig};

/// Maximum entries that an on-disk state applies in one transaction.
const MAX_ENTRIES_PER_TRANSACTION: usize = 256;

/// The state machine of one group. Clones share the state.
#[derive(Clone)]
pub(crate) struct StateMachine {
    pub(crate) group: GroupId,
    pub(crate) events: Arc<dyn Events>,
    /// One permit for all groups of the node.
    pub(crate) snapshots: Arc<Semaphore>,
    pub(crate) state: StateBackend,
}

/// A group's state, by storage type.
#[derive(Clone)]
pub(crate) enum StateBackend {
    /// Held in memory and persisted as snapshots.
    InMemory(SnapshottedState),
    /// Stored as records on disk.
    InRecords(Arc<dyn StoredState>),
}

impl StateBackend {
    pub(crate) fn group_state(&self) -> Arc<dyn GroupState> {
        match self {
            Self::InMemory(state) => Arc::clone(&state.state) as _,
            Self::InRecords(state) => Arc::clone(state) as _,
        }
    }
}

/// A state in memory, and the storage of its snapshots.
#[derive(Clone)]
pub(crate) struct SnapshottedState {
    pub(crate) state: Arc<dyn ReplicatedState>,
    pub(crate) storage: Arc<dyn Storage>,
    /// Serializes building and installing snapshots, so that an older snapshot never overwrites a newer one. It covers
    /// both the state access and the save.
    pub(crate) saving: Arc<tokio::sync::Mutex<()>>,
}

impl SnapshottedState {
    async fn build(&self, group: GroupId) -> io::Result<(SnapshotMeta, Bytes)> {
        let _saving = self.saving.lock().await;
        let (state, (sender, meta)) = (Arc::clone(&self.state), oneshot::channel());
        let encode = move |progress: Progress<'_>| {
            let (meta, data) = state.snapshot(progress);
            drop(sender.send(meta));
            data
        };
        let data = self.storage.encode_snapshot(Box::new(encode)).await.map_err(io::Error::other)?;
        let meta = meta.await.map_err(io::Error::other)?;
        self.save(group, &meta, data.clone()).await?;
        Ok((meta, data))
    }

    async fn save(&self, group: GroupId, meta: &SnapshotMeta, data: Bytes) -> io::Result<()> {
        let saved = self.storage.save_snapshot(group, Snapshot { meta: encode(meta), data });
        if Planted::SnapshotNotAwaited.is_made() { Ok(()) } else { saved.await.map_err(io::Error::other) }
    }

    async fn install(&self, group: GroupId, meta: &SnapshotMeta, snapshot: Bytes) -> io::Result<()> {
        let install = Arc::clone(&self.state).decode(&snapshot)?;
        let _saving = self.saving.lock().await;
        debug_assert!(
            meta.last_log_id >= self.state.applied().0,
            "snapshot at {:?} is older than the state",
            meta.last_log_id
        );
        self.save(group, meta, snapshot).await?;
        install(SnapshotSource::Leader);
        Ok(())
    }
}

type RaftSnapshot = SnapshotOf<TypeConfig, SnapshotData>;

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        let _permit = self.snapshots.acquire().await.map_err(io::Error::other)?;
        let (meta, snapshot, bytes) = match &self.state {
            StateBackend::InMemory(state) => {
                let (meta, data) = state.build(self.group).await?;
                let bytes = data.len();
                (meta, SnapshotData::Encoded(data), bytes)
            }
            // The records are the snapshot.
            StateBackend::InRecords(state) => {
                let (meta, view) = Arc::clone(state).synced_view().await?;
                (meta, SnapshotData::Records(view), 0)
            }
        };
        self.events.on(self.group.0, GroupEvent::SnapshotSaved { bytes });
        Ok(RaftSnapshot { meta, snapshot })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok(self.state.group_state().applied())
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let state = match &self.state {
            StateBackend::InRecords(state) => return apply_stored(state, entries).await,
            StateBackend::InMemory(state) => &state.state,
        };
        while let Some((entry, responder)) = entries.try_next().await? {
            let applied = state.apply(entry.log_id(), &entry.payload, responder.is_some())?;
            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> Result<(), io::Error> {
        let bytes = match (&self.state, snapshot) {
            (StateBackend::InMemory(state), SnapshotData::Encoded(snapshot)) => {
                let bytes = snapshot.len();
                state.install(self.group, meta, snapshot).await?;
                bytes
            }
            (StateBackend::InRecords(state), SnapshotData::Received) => {
                Arc::clone(state).install().await?;
                0
            }
            (StateBackend::InMemory(_), SnapshotData::Records(_) | SnapshotData::Received)
            | (StateBackend::InRecords(_), SnapshotData::Records(_) | SnapshotData::Encoded(_)) => {
                return Err(io::Error::other("snapshot type does not match the state machine"));
            }
        };
        self.events.on(self.group.0, GroupEvent::SnapshotSaved { bytes });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        match &self.state {
            StateBackend::InMemory(state) => {
                let saved = state.storage.load_snapshot(self.group).await.map_err(io::Error::other)?;
                let Some(Snapshot { meta, data }) = saved else { return Ok(None) };
                Ok(Some(RaftSnapshot { meta: decode(&meta)?, snapshot: SnapshotData::Encoded(data) }))
            }
            StateBackend::InRecords(state) => {
                let (meta, view) = Arc::clone(state).synced_view().await?;
                let snapshot = RaftSnapshot { meta, snapshot: SnapshotData::Records(view) };
                Ok(Some(snapshot).filter(|snapshot| snapshot.meta.last_log_id.is_some()))
            }
        }
    }
}

/// Applies entries, batching those that are ready into one transaction.
async fn apply_stored<Strm>(state: &Arc<dyn StoredState>, entries: Strm) -> io::Result<()>
where
    Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
{
    let mut chunks = entries.ready_chunks(MAX_ENTRIES_PER_TRANSACTION);
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.into_iter().collect::<io::Result<Vec<_>>>()?;
        let (entries, responders): (Vec<_>, Vec<_>) =
            chunk.into_iter().map(|(entry, responder)| ((entry, responder.is_some()), responder)).unzip();
        let applied = Arc::clone(state).apply(entries).await?;
        for (responder, applied) in responders.into_iter().zip(applied) {
            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arrivals::Arrivals;
    use crate::machine::EmptyMachine;
    use crate::replicated::Replicated;
    use crate::test_storage::{IgnoreEvents, TestStorage};
    use crate::type_config::leadership;

    const GROUP: GroupId = GroupId(1);

    fn log_id(index: u64) -> LogId {
        LogId::new(leadership(1, 1), index)
    }

    /// An encoded state that has applied all entries up to `index`.
    fn state_at(index: u64) -> Vec<u8> {
        encode(&(EmptyMachine, Some(log_id(index)), StoredMembership::default()))
    }

    /// A state machine that has applied all entries up to `index`.
    fn machine_at(index: u64) -> StateMachine {
        let arrivals = Arc::new(Arrivals::new(Arc::new(|| ())));
        let state = Arc::new(Replicated::<EmptyMachine>::new(arrivals));
        Arc::clone(&state).decode(&state_at(index)).expect("it was encoded")(SnapshotSource::Disk);
        let storage = Arc::new(TestStorage::default());
        let state = SnapshottedState { state, storage, saving: Arc::default() };
        StateMachine {
            group: GROUP,
            events: Arc::new(IgnoreEvents),
            snapshots: Arc::new(Semaphore::new(1)),
            state: StateBackend::InMemory(state),
        }
    }

    #[tokio::test]
    async fn an_older_snapshot_never_replaces_an_installed_one() {
        for is_built_first in [false, true] {
            let mut machine = machine_at(186);
            let mut builder = machine.clone();
            let meta = SnapshotMeta { last_log_id: Some(log_id(224)), ..SnapshotMeta::default() };
            let data = SnapshotData::Encoded(Bytes::from(state_at(224)));
            let (built, installed) = if is_built_first {
                tokio::join!(builder.build_snapshot(), machine.install_snapshot(&meta, data))
            } else {
                let (installed, built) = tokio::join!(machine.install_snapshot(&meta, data), builder.build_snapshot());
                (built, installed)
            };

            built.expect("memory does not fail");
            installed.expect("memory does not fail");
            let current = machine.get_current_snapshot().await.expect("memory does not fail").expect("one was saved");
            assert_eq!(current.meta.last_log_id, Some(log_id(224)), "built first: {is_built_first}");
            assert_eq!(machine.state.group_state().applied().0, Some(log_id(224)), "built first: {is_built_first}");
        }
    }
}
