//! Reads a group's data without opening the group, so that a node can check its settings before it takes part, or a lost
//! cluster can be recovered.
//!
//! Every stored entry counts, because a replica does not know which of its last entries have committed. The result is
//! therefore exact only for a group with a single member.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use openraft::EntryPayload;
use serde::de::DeserializeOwned;
use tollgate_storage::{GroupId, MetadataKey, RecordStorage, Storage};

use crate::arrivals::{Arrivals, ReadClock};
use crate::codec::decode;
use crate::group_state::{self, Adapter, GroupState, ReplicatedState, StoredState};
use crate::machine::{Machine, ShardMachine, StoredMachine};
use crate::replicated::Replicated;
use crate::sharded::Sharded;
use crate::stored::Stored;
use crate::type_config::{Entry, LogId, NodeId, SnapshotMeta, term_of};

/// The number of entries that are in memory at a time.
const ENTRIES_PER_READ: u64 = 64;

/// The position of a replica's last entry. Of two replicas of a group, the greater one is more up to date.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct LogEnd {
    /// The entry's term.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

impl LogEnd {
    fn of(log_id: LogId) -> Self {
        Self { term: term_of(log_id.leader_id), index: log_id.index }
    }
}

/// A state after the last stored entry of its group.
pub struct Replayed<S> {
    /// The state.
    pub state: S,
    /// `None` if the node has no data of the group.
    pub end: Option<LogEnd>,
}

/// Returns a group's state.
///
/// # Errors
/// Fails if the data cannot be read, or is incomplete.
pub async fn state<M: Machine<Reading = ()>>(
    storage: &dyn Storage,
    group: GroupId,
    adapter: Adapter,
) -> io::Result<Replayed<M>> {
    let state = Arc::new(Replicated::<M>::new(Arc::new(Arrivals::new(Arc::new(|| ())))));
    let end = replay(storage, group, Arc::clone(&state) as _, adapter).await?;
    Ok(Replayed { state: state.take(), end })
}

/// Like [`state`], for a group of shards.
///
/// # Errors
/// Fails like [`state`].
pub async fn shards<M: ShardMachine>(
    storage: &dyn Storage,
    group: GroupId,
    (first, clock): (&[u32], ReadClock<M::Reading>),
    adapter: Adapter,
) -> io::Result<Replayed<Arc<Sharded<M>>>> {
    let state = Arc::new(Sharded::new(first, Arc::new(Arrivals::new(clock))));
    let end = replay(storage, group, Arc::clone(&state) as _, adapter).await?;
    Ok(Replayed { state, end })
}

async fn replay(
    storage: &dyn Storage,
    group: GroupId,
    state: Arc<dyn ReplicatedState>,
    adapter: Adapter,
) -> io::Result<Option<LogEnd>> {
    let snapshot = storage.load_snapshot(group).await.map_err(io::Error::other)?;
    let state = group_state::restore(state, adapter, snapshot)?;
    for range in unapplied(storage, group, state.applied().0)? {
        for entry in entries(storage, group, range).await? {
            state.apply(entry.log_id, &entry.payload, false)?;
        }
    }
    state.finish_opening()?;
    Ok(state.applied().0.map(LogEnd::of))
}

/// Returns the latest members of a group, without decoding its commands or its state.
///
/// # Errors
/// Fails if the data cannot be read.
pub async fn members(storage: &dyn Storage, group: GroupId) -> io::Result<BTreeSet<NodeId>> {
    if let Some(bounds) = storage.log_bounds(group) {
        for entry in entries(storage, group, *bounds.start()..bounds.end() + 1).await?.iter().rev() {
            if let EntryPayload::Membership(members) = &entry.payload {
                return Ok(members.nodes().map(|(node, _)| *node).collect());
            }
        }
    }

    let Some(snapshot) = storage.load_snapshot(group).await.map_err(io::Error::other)? else {
        return Ok(BTreeSet::new());
    };
    let meta: SnapshotMeta = decode(&snapshot.meta)?;
    Ok(meta.last_membership.nodes().map(|(node, _)| *node).collect())
}

/// Returns the end of a stored group's log, and the last command that its `records` lack. Changes nothing.
///
/// # Errors
/// Fails like [`state`].
pub async fn records<M: StoredMachine>(
    storage: &dyn Storage,
    group: GroupId,
    (records, clock): (Arc<dyn RecordStorage>, ReadClock<M::Reading>),
) -> io::Result<Replayed<Option<M::Command>>> {
    let applied = Stored::<M>::open(records, Arc::new(Arrivals::new(clock)))?.applied().0;
    let mut replayed = Replayed { state: None, end: applied.map(LogEnd::of) };
    for range in unapplied(storage, group, applied)? {
        for entry in entries(storage, group, range).await? {
            replayed.end = Some(LogEnd::of(entry.log_id));
            if let EntryPayload::Normal(command) = entry.payload {
                replayed.state = Some(decode(&command.0)?);
            }
        }
    }
    Ok(replayed)
}

/// Applies the rest of a group's log to `records`, which are a copy of that group's.
///
/// # Errors
/// Fails like [`state`], or if the records cannot be written.
pub async fn catch_up<M: StoredMachine>(
    storage: &dyn Storage,
    group: GroupId,
    (records, clock): (Arc<dyn RecordStorage>, ReadClock<M::Reading>),
) -> io::Result<()> {
    let state = Arc::new(Stored::<M>::open(records, Arc::new(Arrivals::new(clock)))?);
    for range in unapplied(storage, group, state.applied().0)? {
        let entries = entries(storage, group, range).await?.into_iter().map(|entry| (entry, false));
        Arc::clone(&state).apply(entries.collect()).await?;
    }
    Ok(())
}

/// Returns the commands of a group whose log is complete.
///
/// # Errors
/// Fails like [`state`], or if entries were purged.
pub async fn commands<C: DeserializeOwned>(storage: &dyn Storage, group: GroupId) -> io::Result<Vec<C>> {
    let mut commands = Vec::new();
    for range in unapplied(storage, group, None)? {
        for entry in entries(storage, group, range).await? {
            if let EntryPayload::Normal(command) = entry.payload {
                commands.push(decode(&command.0)?);
            }
        }
    }
    Ok(commands)
}

/// Returns the indexes of the entries after `applied`, in pieces.
fn unapplied(storage: &dyn Storage, group: GroupId, applied: Option<LogId>) -> io::Result<Vec<Range<u64>>> {
    let purged = storage.metadata(group, MetadataKey::Purged).map(|bytes| decode(&bytes));
    let next = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index + 1);
    let (from, after_purge) = (next(applied), next(purged.transpose()?));
    let log = storage.log_bounds(group).map_or(after_purge..after_purge, |log| *log.start()..log.end() + 1);
    if log.start > from {
        return Err(io::Error::other("its snapshot is lost, and its log was compacted"));
    }
    let starts = (from..log.end).step_by(ENTRIES_PER_READ as usize);
    Ok(starts.map(|start| start..log.end.min(start + ENTRIES_PER_READ)).collect())
}

async fn entries(storage: &dyn Storage, group: GroupId, range: Range<u64>) -> io::Result<Vec<Entry>> {
    let entries = storage.entries(group, range).await.map_err(io::Error::other)?;
    entries.iter().map(|(_, bytes)| Ok(decode(bytes)?)).collect()
}
