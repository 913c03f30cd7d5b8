//! Writes the successor of a lost cluster into empty stores.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use tollgate_limiter::ShardId;
use tollgate_metadata::GroupNumber;
use tollgate_metadata::state::{ClusterState, Successor};
use tollgate_node::{Layout, NodeIdentity};
use tollgate_peers::groups::{MetaState, ShardState, group_of};
use tollgate_raft::Seed;
use tollgate_storage::{GroupId, RecordStorage};

use crate::Stores;

/// The cluster to create, and where.
pub struct NewCluster {
    /// Empty stores. After a failure or a crash, they must be discarded.
    pub stores: Stores,
    /// The cluster's identity.
    pub successor: Successor,
}

impl NewCluster {
    pub(crate) async fn records(&self, group: GroupNumber) -> io::Result<Arc<dyn RecordStorage>> {
        self.stores.records.open_records(group_of(group)).await.map_err(io::Error::other)
    }

    /// Creates all groups. The job groups begin with the records that were written so far, and missing shards are empty.
    pub(crate) async fn create(
        &self,
        mut metadata: ClusterState,
        mut shards: BTreeMap<ShardId, ShardState>,
    ) -> io::Result<()> {
        metadata.succeed(&self.successor, shards.values().map(|shard| shard.limits_version()).max().unwrap_or(0));
        let identity = metadata.identity().ok_or_else(|| io::Error::other("the metadata has no identity"))?;
        let Successor { cluster, node, instance, .. } = self.successor;
        let (layout, seed) = (Layout::new(identity, metadata.sharing()), Seed { storage: &*self.stores.storage, node });

        for number in 0..identity.shards + identity.job_groups {
            let Some(first) = layout.first_shards(number) else {
                seed.records(group_of(number), &*self.records(number).await?).await?;
                continue;
            };
            let states = first.into_iter().map(|shard| (shard, shards.remove(&shard).unwrap_or_default()));
            seed.shards(group_of(number), states.collect()).await?;
        }

        seed.machine(GroupId(0), MetaState::from(metadata), tollgate_migration::write_metadata).await?;
        let own = NodeIdentity { node, instance, cluster: Some(cluster), left: false };
        own.save(seed.storage).await.map_err(io::Error::other)
    }
}
