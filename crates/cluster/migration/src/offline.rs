//! Reads the groups of a data directory that is not open, whichever release has written it.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use tollgate_limiter::{ClockReading, ShardId};
use tollgate_metadata::{GroupNumber, NodeId};
use tollgate_peers::groups::{MetaState, ShardState, group_of};
use tollgate_raft::Sharded;
use tollgate_raft::offline::{self, Replayed};
use tollgate_storage::{GroupId, Storage};

use crate::{Migration, is_unmigrated, readable_storage};

/// Returns the metadata, and whether it is [provisional](Migration::is_provisional).
///
/// # Errors
/// Fails if the data cannot be read, or is incomplete.
pub async fn metadata(storage: &Arc<dyn Storage>) -> io::Result<(Replayed<MetaState>, bool)> {
    let migration = Migration::default();
    let replayed = offline::state(&*readable_storage(storage), GroupId(0), migration.metadata()).await?;
    Ok((replayed, migration.is_provisional()))
}

/// Returns the members of the metadata group, which needs none of its state.
///
/// # Errors
/// Fails if the data cannot be read.
pub async fn members(storage: &Arc<dyn Storage>) -> io::Result<BTreeSet<NodeId>> {
    offline::members(&*readable_storage(storage), GroupId(0)).await
}

/// Returns whether `dbef14d` has left the data, as one of several nodes. That build had no cluster keys.
///
/// # Errors
/// Fails if the data cannot be read.
pub async fn is_unmigrated_cluster(storage: &Arc<dyn Storage>) -> io::Result<bool> {
    Ok(is_unmigrated(&**storage) && members(storage).await?.len() > 1)
}

/// Returns the state of a group that began with the `first` shards.
///
/// # Errors
/// Fails like [`metadata`].
pub async fn shards(
    storage: &Arc<dyn Storage>,
    group: GroupNumber,
    first: &[ShardId],
) -> io::Result<Replayed<Arc<Sharded<ShardState>>>> {
    let (clock, adapter) = (Arc::new(ClockReading::default), Migration::default().shards(group));
    offline::shards(&*readable_storage(storage), group_of(group), (first, clock), adapter).await
}
