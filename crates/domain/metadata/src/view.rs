//! This node's view of the cluster's membership and shard placement.

use std::collections::{BTreeMap, BTreeSet};

use tollgate_limiter::{Region, ShardId};

use crate::location::{Location, missing_labels};
use crate::pause::Pause;
use crate::placement::Placement;
pub use crate::placement::meta_voters;
use crate::sharing::{Sharing, shared_groups};
use crate::state::{ClusterState, Duty, Member};
use crate::tolerance::Tolerance;
use crate::topology::Topology;
use crate::{GroupNumber, NodeId};

/// Membership and placement at one version of the metadata.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    pub nodes: BTreeMap<NodeId, Member>,
    /// Number of shards.
    pub shards: ShardId,
    /// Placement of the shards' groups, followed by the job groups.
    pub placement: Placement,
    /// The group to which each shard belongs. Empty unless shards share groups.
    pub shared_groups: Vec<GroupNumber>,
    /// The nodes that are not leaving.
    pub staying: BTreeSet<NodeId>,
    /// The nodes' locations and the regions' home shards.
    pub topology: Topology,
    /// See [`ClusterState::pause`].
    pub pause: Option<Pause>,
    /// See [`ClusterState::is_finalized`].
    pub is_finalized: bool,
}

impl View {
    pub fn of(state: &ClusterState) -> Self {
        let (staying, topology) = (state.staying(), state.topology().clone());
        let placed = state.identity().map(|identity| (identity.shards, topology.placement(state.replicas(), &staying)));
        let (shards, placement) = placed.unwrap_or_default();
        let active = topology.regions_of(&staying);
        let shared_groups = match state.sharing() {
            Sharing::Off => Vec::new(),
            Sharing::Converted | Sharing::SinceFounding => {
                shared_groups(&placement, shards, |shard| topology.homes().owner(shard, &active))
            }
        };
        let placement = placement.with_shards(&shared_groups);
        let (nodes, pause, is_finalized) = (state.nodes().clone(), state.pause(), state.is_finalized());
        Self { nodes, shards, placement, shared_groups, staying, topology, pause, is_finalized }
    }

    /// Returns the group to which a shard belongs. The shard may still have to move there.
    pub fn group_of(&self, shard: ShardId) -> GroupNumber {
        self.shared_groups.get(shard as usize).copied().unwrap_or(shard)
    }

    /// Returns whether any shard belongs to a group.
    pub fn has_shards(&self, group: GroupNumber) -> bool {
        (0..self.shards).any(|shard| self.group_of(shard) == group)
    }

    /// Returns a node's committed location.
    pub fn location(&self, node: NodeId) -> &Location {
        self.topology.location(node)
    }

    /// See [`ClusterState::home_shards`].
    pub fn home_shards(&self, region: &str) -> &[ShardId] {
        self.topology.homes().of(region)
    }

    /// Returns a region in which a node has registered. The empty name stands for the nodes without a region.
    pub fn region(&self, name: &str) -> Option<Region> {
        if name.is_empty() { Some(Region::default()) } else { Region::new(name, self.home_shards(name), self.shards) }
    }

    /// Duty of a node; `None` when it is not in the cluster.
    pub fn duty(&self, node: NodeId) -> Option<Duty> {
        self.nodes.get(&node).map(|member| member.duty)
    }

    /// Returns the planned replica that should not join a group's `voters` while the outgoing `leader` leads them. With
    /// both as voters, the loss of their zone or region would cost the quorum.
    pub fn deferred_replica(&self, group: ShardId, leader: NodeId, voters: &BTreeSet<NodeId>) -> Option<NodeId> {
        let planned = self.placement.replicas(group);
        if planned.contains(&leader) {
            return None;
        }
        let locations = self.topology.locations_of(&self.nodes.keys().copied().collect());
        let vague = missing_labels(&locations);
        let survived = |deferred: Option<NodeId>| {
            let next: Vec<_> = planned.iter().copied().filter(|node| Some(*node) != deferred).chain([leader]).collect();
            let tolerance = Tolerance::of(&next, &locations, &vague);
            (tolerance.regions, tolerance.zones)
        };

        let best =
            planned.iter().copied().filter(|node| !voters.contains(node)).max_by_key(|node| survived(Some(*node)));
        best.filter(|_| survived(best) > survived(None))
    }

    /// The nodes that should vote in the metadata group.
    pub fn meta_voters(&self) -> BTreeSet<NodeId> {
        self.topology.meta_voters(&self.staying).into_iter().collect()
    }
}
