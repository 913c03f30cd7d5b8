//! Reads a group's data without opening the group, so that a node can check its settings before it takes part.
//!
//! The log may end in uncommitted entries, so the result is exact only for a group with a single member.

use std::io;

use openraft::EntryPayload;
use serde::de::DeserializeOwned;
use tollgate_storage::{GroupId, Storage};

use crate::Machine;
use crate::codec::decode;
use crate::replicated::decode_snapshot;
use crate::types::Entry;

/// Returns a group's state after its last stored entry.
///
/// # Errors
/// Fails if the data cannot be read, or is in encoding 3.
pub async fn state<M: Machine>(storage: &dyn Storage, group: GroupId) -> io::Result<M> {
    let snapshot = storage.load_snapshot(group).await.map_err(io::Error::other)?;
    let (mut machine, next) =
        snapshot.map(|snapshot| decode_snapshot::<M>(&snapshot.data)).transpose()?.unwrap_or_default();
    for command in commands(storage, group, next).await? {
        machine.apply(&command);
    }
    Ok(machine)
}

/// Returns the commands that a group's log holds from index `from` on.
///
/// # Errors
/// Fails like [`state`].
pub async fn commands<C: DeserializeOwned>(storage: &dyn Storage, group: GroupId, from: u64) -> io::Result<Vec<C>> {
    let Some(bounds) = storage.log_bounds(group).filter(|bounds| from <= *bounds.end()) else { return Ok(Vec::new()) };
    let entries =
        storage.entries(group, from.max(*bounds.start())..bounds.end() + 1).await.map_err(io::Error::other)?;
    let mut commands = Vec::new();
    for (_, bytes) in entries {
        if let EntryPayload::Normal(command) = decode::<Entry>(&bytes)?.payload {
            commands.push(decode(&command.0)?);
        }
    }
    Ok(commands)
}
