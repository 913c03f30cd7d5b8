//! Reads the replicas in a surviving data directory.

use std::io;
use std::sync::Arc;

use tollgate_limiter::{ClockReading, ShardId};
use tollgate_metadata::GroupNumber;
use tollgate_metadata::state::ClusterState;
use tollgate_node::NodeIdentity;
use tollgate_peers::groups::{JobState, ShardState, group_of};
use tollgate_raft::offline::{self, LogEnd, Replayed};
use tollgate_raft::{HostedShard, StateCopy};
use tollgate_storage::{MetadataKey, RecordStorage};

use crate::Stores;

/// How up to date a replica is: how often its shard has moved, and the end of its log. The greatest is the latest.
pub(crate) type Rank = (u32, LogEnd);

/// One replica of the metadata, a shard or a job group.
pub(crate) struct Replica<S> {
    pub(crate) rank: Rank,
    /// The time of its last change, in Unix milliseconds.
    pub(crate) changed_ms: Option<i64>,
    pub(crate) state: S,
}

/// A data directory of the lost cluster.
pub(crate) struct Survivor {
    pub(crate) identity: NodeIdentity,
    pub(crate) stores: Stores,
}

impl Survivor {
    /// Returns `None` unless the directory has belonged to a cluster.
    pub(crate) fn new(stores: Stores) -> Option<Self> {
        let identity = NodeIdentity::stored(&*stores.storage)?.ok()?;
        identity.cluster.map(|_| Self { identity, stores })
    }

    pub(crate) async fn metadata(&self) -> io::Result<Option<Replica<ClusterState>>> {
        let (Replayed { state, end }, _) = tollgate_migration::offline::metadata(&self.stores.storage).await?;
        let changed_ms = state.audit().entries().next_back().map(|entry| entry.at_ms);
        let end = end.filter(|_| state.identity().is_some());
        Ok(end.map(|end| Replica { rank: (0, end), changed_ms, state: ClusterState::clone(&state) }))
    }

    /// Returns the shards whose whole state is in the survivor's replica of a group.
    pub(crate) async fn shards(
        &self,
        group: GroupNumber,
        first: &[ShardId],
    ) -> io::Result<Vec<(ShardId, Replica<ShardState>)>> {
        let replayed = tollgate_migration::offline::shards(&self.stores.storage, group, first);
        let Replayed { state, end: Some(end) } = replayed.await? else { return Ok(Vec::new()) };
        let replica = |HostedShard { shard, residence, state }: HostedShard<ShardState>| {
            let state = state.take();
            let changed_ms = state.stamp().map(|stamp| stamp.reading.wall_ns / 1_000_000);
            (shard, Replica { rank: (residence.moves, end), changed_ms, state })
        };
        Ok(state.shards().into_iter().map(replica).collect())
    }

    /// Returns the survivor's replica of a job group, with its records.
    pub(crate) async fn jobs(&self, group: GroupNumber) -> io::Result<Option<Replica<Arc<dyn RecordStorage>>>> {
        // Opening the records would create them.
        let (storage, id) = (&*self.stores.storage, group_of(group));
        if storage.metadata(id, MetadataKey::Vote).is_none() && storage.log_bounds(id).is_none() {
            return Ok(None);
        }

        let records = self.stores.records.open_records(id).await.map_err(io::Error::other)?;
        let replayed =
            offline::records::<JobState>(storage, id, (Arc::clone(&records), Arc::new(ClockReading::default)));
        let Replayed { state: last_command, end } = replayed.await?;
        let time = match last_command {
            Some(command) => command.time,
            None => tollgate_jobs::last_time(&*records.view().map_err(io::Error::other)?).map_err(io::Error::other)?,
        };
        let changed_ms = Some(time.unix_ms).filter(|at_ms| *at_ms > 0);
        Ok(end.map(|end| Replica { rank: (0, end), changed_ms, state: records }))
    }

    /// Copies the `records` of a job group, and applies the rest of its log to the copy.
    pub(crate) async fn copy_jobs(
        &self,
        (group, records): (GroupNumber, &dyn RecordStorage),
        copy: Arc<dyn RecordStorage>,
    ) -> io::Result<()> {
        let (mut pages, mut is_first) = (StateCopy::of_records(records.view().map_err(io::Error::other)?), true);
        loop {
            let (page, is_last) = pages.next_page()?;
            let page = StateCopy::decode_records(&page, std::mem::take(&mut is_first))?;
            copy.receive(page).await.map_err(io::Error::other)?;
            if is_last {
                break;
            }
        }
        copy.install().await.map_err(io::Error::other)?;
        offline::catch_up::<JobState>(&*self.stores.storage, group_of(group), (copy, Arc::new(ClockReading::default)))
            .await
    }
}
