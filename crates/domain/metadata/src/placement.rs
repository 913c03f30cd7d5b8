//! Computes each group's replicas and preferred leader from the cluster's membership.
//!
//! Founders and clusters without locations use rendezvous hashing (Thaler and Ravishankar, 1998): each group ranks the
//! nodes by a hash of node and group, and the top nodes host it. Adding or removing a node therefore moves only the
//! groups that it gains or loses.

use std::collections::{BTreeMap, BTreeSet};

use crate::{GroupNumber, NodeId};

/// Maximum number of metadata voters. More would make each change wait for more disks. Other nodes are learners.
pub(crate) const META_VOTERS: usize = 5;

/// The hash input that ranks nodes as metadata voters. No group has this id.
const META_RANK: GroupNumber = GroupNumber::MAX;

/// The replicas of every group.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Placement {
    /// Indexed by group. Each list is in rank order.
    replicas: Vec<Vec<NodeId>>,
    /// The replicas that are in their group's home region.
    at_home: BTreeSet<(GroupNumber, NodeId)>,
    /// The number of shards in each of the shards' groups. Empty unless shards share groups.
    shard_counts: Vec<usize>,
}

impl Placement {
    /// Assigns each group to `replication` of the `nodes`, or to all of them if there are fewer.
    pub fn new(nodes: &BTreeSet<NodeId>, groups: u32, replication: usize) -> Self {
        Self::from_replicas((0..groups).map(|group| ranked(nodes, group, replication)).collect())
    }

    pub(crate) fn from_replicas(replicas: Vec<Vec<NodeId>>) -> Self {
        Self { replicas, at_home: BTreeSet::new(), shard_counts: Vec::new() }
    }

    /// Marks the replicas that are in their group's home region, which lead it if they can.
    pub(crate) fn with_homes(mut self, is_home: impl Fn(GroupNumber, NodeId) -> bool) -> Self {
        let replicas =
            (0..).zip(&self.replicas).flat_map(|(group, nodes)| nodes.iter().map(move |node| (group, *node)));
        self.at_home = replicas.filter(|(group, node)| is_home(*group, *node)).collect();
        self
    }

    /// Records the group of each shard, so that leaders are balanced by their shards.
    pub(crate) fn with_shards(mut self, groups: &[GroupNumber]) -> Self {
        self.shard_counts = vec![0; groups.len()];
        groups.iter().for_each(|group| self.shard_counts[*group as usize] += 1);
        self
    }

    /// Number of groups.
    pub fn groups(&self) -> GroupNumber {
        self.replicas.len() as GroupNumber
    }

    /// Returns the nodes that host `group`, in rank order; empty for an unknown group.
    pub fn replicas(&self, group: GroupNumber) -> &[NodeId] {
        self.replicas.get(group as usize).map_or(&[], Vec::as_slice)
    }

    /// Returns whether `members` are exactly the nodes that should host a group.
    pub fn has_replicas(&self, group: GroupNumber, members: &[NodeId]) -> bool {
        BTreeSet::from_iter(members) == BTreeSet::from_iter(self.replicas(group))
    }

    /// Returns each group's preferred leader, balanced across the nodes that `may` lead; `None` if no replica may.
    pub fn leaders(&self, may: impl Fn(NodeId) -> bool) -> Vec<Option<NodeId>> {
        let unassigned = vec![None; self.replicas.len()];
        if self.shard_counts.is_empty() {
            return self.complete(unassigned, &may, |_| 1);
        }

        // Shards are grouped by their usual leaders, so only the groups of the absent nodes need others.
        let usual = self.complete(unassigned, &|_| true, |_| 1);
        let kept = usual.into_iter().map(|leader| leader.filter(|leader| may(*leader))).collect();
        self.complete(kept, &may, |group| self.shard_counts.get(group).copied().unwrap_or(1))
    }

    /// Gives each group without a leader the least loaded replica that `may` lead, preferably in its home region.
    fn complete(
        &self,
        mut leaders: Vec<Option<NodeId>>,
        may: &dyn Fn(NodeId) -> bool,
        load_of: impl Fn(usize) -> usize,
    ) -> Vec<Option<NodeId>> {
        let mut loads: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (group, leader) in leaders.iter().enumerate().filter_map(|(group, leader)| Some((group, (*leader)?))) {
            *loads.entry(leader).or_default() += load_of(group);
        }
        for (group, leader) in leaders.iter_mut().enumerate().filter(|(_, leader)| leader.is_none()) {
            let is_remote = |node: NodeId| !self.at_home.contains(&(group as GroupNumber, node));
            let candidates = self.replicas[group].iter().copied().filter(|node| may(*node));
            *leader = candidates.min_by_key(|node| (is_remote(*node), loads.get(node).copied().unwrap_or(0)));
            leader.iter().for_each(|leader| *loads.entry(*leader).or_default() += load_of(group));
        }
        leaders
    }
}

/// Selects the metadata voters from `nodes`, in rank order.
pub fn meta_voters(nodes: &BTreeSet<NodeId>) -> Vec<NodeId> {
    ranked(nodes, META_RANK, META_VOTERS)
}

/// Returns the `replication` highest-ranked nodes for `group`.
pub fn ranked(nodes: &BTreeSet<NodeId>, group: GroupNumber, replication: usize) -> Vec<NodeId> {
    let mut ranked: Vec<NodeId> = nodes.iter().copied().collect();
    ranked.sort_by_cached_key(|node| std::cmp::Reverse((weight(*node, group), *node)));
    ranked.truncate(replication);
    ranked
}

fn weight(node: NodeId, group: GroupNumber) -> u64 {
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&node.to_le_bytes());
    bytes[8..].copy_from_slice(&group.to_le_bytes());
    let hash = blake3::hash(&bytes);
    hash.as_bytes()[..8].iter().fold(0, |weight, byte| (weight << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(numbers: impl IntoIterator<Item = NodeId>) -> BTreeSet<NodeId> {
        numbers.into_iter().collect()
    }

    fn shares(leaders: &[Option<NodeId>]) -> Vec<usize> {
        let mut shares: BTreeMap<NodeId, usize> = BTreeMap::new();
        leaders.iter().flatten().for_each(|leader| *shares.entry(*leader).or_default() += 1);
        shares.into_values().collect()
    }

    #[test]
    fn every_shard_has_as_many_replicas_as_there_can_be() {
        for (count, replication, expected) in [(1, 3, 1), (2, 3, 2), (3, 3, 3), (5, 3, 3), (5, 7, 5)] {
            let placement = Placement::new(&nodes(1..=count), 16, replication);
            for shard in 0..16 {
                let replicas = nodes(placement.replicas(shard).iter().copied());
                assert_eq!(replicas.len(), expected, "{count} nodes, {replication} replicas, shard {shard}");
            }
        }
        assert!(Placement::new(&nodes([]), 16, 3).replicas(0).is_empty());
    }

    #[test]
    fn leaders_are_spread_evenly() {
        for (count, shards) in [(1, 16), (2, 16), (3, 16), (3, 256), (5, 16), (7, 64)] {
            let placement = Placement::new(&nodes(1..=count), shards, 3);
            let shares = shares(&placement.leaders(|_| true));
            let (least, most) = (shares.iter().min(), shares.iter().max());
            assert_eq!(shares.len() as u64, count, "every node leads: {shares:?}");
            assert!(most.unwrap_or(&0) - least.unwrap_or(&0) <= 2, "{count} nodes, {shards} shards: {shares:?}");
        }
    }

    #[test]
    fn the_remaining_nodes_lead_when_a_node_is_down() {
        let placement = Placement::new(&nodes(1..=3), 16, 3);
        let leaders = placement.leaders(|node| node != 2);
        assert_eq!(shares(&leaders), [8, 8]);
        assert_eq!(placement.leaders(|_| false), vec![None; 16]);
    }

    #[test]
    fn a_node_that_joins_moves_only_what_it_gains() {
        let (before, after) = (Placement::new(&nodes(1..=5), 64, 3), Placement::new(&nodes(1..=6), 64, 3));
        for shard in 0..64 {
            let (before, after) = (before.replicas(shard), after.replicas(shard));
            let gained: Vec<_> = after.iter().filter(|node| !before.contains(node)).collect();
            assert!(gained.is_empty() || gained == [&6], "shard {shard}: {before:?} to {after:?}");
        }
    }

    #[test]
    fn the_placement_is_the_same_in_every_version_and_on_every_machine() {
        let placement = Placement::new(&nodes(1..=5), 4, 3);
        let replicas: Vec<_> = (0..4).map(|shard| placement.replicas(shard)).collect();
        assert_eq!(replicas, [&[1, 5, 3], &[3, 4, 5], &[4, 2, 1], &[1, 3, 2]]);
    }
}
