//! This node's view of the cluster's membership and shard placement.

use std::collections::{BTreeMap, BTreeSet};

use tollgate_limiter::ShardId;

use crate::NodeId;
use crate::placement::{Placement, ranked};
use crate::state::{ClusterState, Duty, Member};

/// Maximum number of metadata voters. More would make each change wait for more disks. Other nodes are learners.
const META_VOTERS: usize = 5;

/// The hash input that ranks nodes as metadata voters. No shard has this id.
const META_RANK: ShardId = ShardId::MAX;

/// Membership and placement at one version of the metadata.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    pub nodes: BTreeMap<NodeId, Member>,
    /// Number of shards.
    pub shards: ShardId,
    /// Placement of the shards, followed by the job groups.
    pub placement: Placement,
    /// The nodes that are not leaving.
    pub staying: BTreeSet<NodeId>,
}

impl View {
    pub fn of(state: &ClusterState) -> Self {
        let (shards, job_groups, replication) = state
            .identity()
            .map_or((0, 0, 1), |identity| (identity.shards, identity.job_groups, identity.replication as usize));
        let staying = state.staying();
        let placement = Placement::new(&staying, shards + job_groups, replication);
        Self { nodes: state.nodes().clone(), shards, placement, staying }
    }

    /// Duty of a node; `None` when it is not in the cluster.
    pub fn duty(&self, node: NodeId) -> Option<Duty> {
        self.nodes.get(&node).map(|member| member.duty)
    }

    /// The nodes that should vote in the metadata group.
    pub fn meta_voters(&self) -> BTreeSet<NodeId> {
        meta_voters(&self.staying).into_iter().collect()
    }

    /// The nodes that should be learners of the metadata group, because every node needs the limits.
    pub fn meta_learners(&self) -> BTreeSet<NodeId> {
        self.staying.difference(&self.meta_voters()).copied().collect()
    }
}

/// Selects the metadata voters from `nodes`, in rank order.
pub fn meta_voters(nodes: &BTreeSet<NodeId>) -> Vec<NodeId> {
    ranked(nodes, META_RANK, META_VOTERS)
}
