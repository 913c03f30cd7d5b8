//! Reads a group's data without opening the group, so that a node can check its settings before it takes part.
//!
//! The log may end in uncommitted entries, so the result is exact only for a group with a single member.

use std::io;
use std::sync::Arc;

use openraft::EntryPayload;
use serde::de::DeserializeOwned;
use tollgate_storage::{GroupId, Storage};

use crate::arrivals::{Arrivals, ReadClock};
use crate::codec::decode;
use crate::machine::{Machine, ShardMachine};
use crate::machine_cell::Content;
use crate::replicated::{GroupState, ReplicatedState};
use crate::sharded::{FirstShards, Sharded};
use crate::types::Entry;

/// Returns a group's state after its last stored entry.
///
/// # Errors
/// Fails if the data cannot be read, or is in encoding 3.
pub async fn state<M: Machine>(storage: &dyn Storage, group: GroupId) -> io::Result<M> {
    let snapshot = storage.load_snapshot(group).await.map_err(io::Error::other)?;
    let (Content { mut machine, .. }, position) =
        snapshot.map(|snapshot| Content::<M>::decode(&snapshot.data, None)).transpose()?.unwrap_or_default();
    for command in commands(storage, group, position.next_index()).await? {
        machine.apply(&command);
    }
    Ok(machine)
}

/// Like [`state`], for a group of shards.
///
/// # Errors
/// Fails like [`state`].
pub async fn shards<M: ShardMachine>(
    storage: &dyn Storage,
    group: GroupId,
    first: &FirstShards,
    clock: ReadClock<M::Reading>,
) -> io::Result<Sharded<M>> {
    let snapshot = storage.load_snapshot(group).await.map_err(io::Error::other)?;
    let snapshot = snapshot.as_ref().map(|snapshot| &*snapshot.data);
    let state = Sharded::open(first, snapshot, Arc::new(Arrivals::new(clock)), None)?;
    let from = state.applied().0.map_or(0, |applied| applied.index + 1);
    for (index, entry) in (from..).zip(entries(storage, group, from).await?) {
        if entry.log_id.index != index {
            return Err(io::Error::other("the log does not continue the snapshot"));
        }
        state.apply(entry.log_id, &entry.payload, false)?;
    }
    Ok(state)
}

/// Returns the commands that a group's log holds from index `from` on.
///
/// # Errors
/// Fails like [`state`].
pub async fn commands<C: DeserializeOwned>(storage: &dyn Storage, group: GroupId, from: u64) -> io::Result<Vec<C>> {
    let mut commands = Vec::new();
    for entry in entries(storage, group, from).await? {
        if let EntryPayload::Normal(command) = entry.payload {
            commands.push(decode(&command.0)?);
        }
    }
    Ok(commands)
}

async fn entries(storage: &dyn Storage, group: GroupId, from: u64) -> io::Result<Vec<Entry>> {
    let Some(bounds) = storage.log_bounds(group).filter(|bounds| from <= *bounds.end()) else { return Ok(Vec::new()) };
    let entries =
        storage.entries(group, from.max(*bounds.start())..bounds.end() + 1).await.map_err(io::Error::other)?;
    entries.iter().map(|(_, bytes)| Ok(decode(bytes)?)).collect()
}
