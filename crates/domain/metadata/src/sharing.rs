//! Assigns shards to Raft groups.
//!
//! A commit costs about the same for one shard as for many, so the shards that one node leads share a group. The
//! placement still ranks nodes for as many groups as there are shards. Shard `n` belongs to the first group that has the
//! same preferred leader and home region as group `n`. The other groups stay empty until the cluster grows.

use serde::{Deserialize, Serialize};
use tollgate_limiter::ShardId;

use crate::GroupNumber;
use crate::identity::Identity;
use crate::placement::Placement;

/// Whether a cluster's shards share groups.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Sharing {
    /// Shard `n` is in group `n`, until the cluster version rises. Only migrated data has this value.
    #[default]
    Off,
    /// The shards began in their own groups, and move from there.
    Converted,
    /// The shards began in the [`founding_groups`].
    SinceFounding,
}

/// Returns the group of each shard. `home` returns the region that should lead a shard.
pub(crate) fn shared_groups<R: PartialEq>(
    placement: &Placement,
    shards: ShardId,
    home: impl Fn(ShardId) -> R,
) -> Vec<GroupNumber> {
    let kinds: Vec<_> = (0..shards).zip(placement.leaders(|_| true)).map(|(n, leader)| (leader, home(n))).collect();
    let first_of = |kind| (0..).zip(&kinds).find(|(_, other)| *other == kind).map_or(0, |(group, _)| group);
    kinds.iter().map(first_of).collect()
}

/// Returns the group in which each shard begins under [`Sharing::SinceFounding`]. Stored logs depend on the result.
pub fn founding_groups(identity: &Identity) -> Vec<GroupNumber> {
    let founders = identity.founders.keys().copied().collect();
    let placement = Placement::new(&founders, identity.shards, identity.replication as usize);
    shared_groups(&placement, identity.shards, |_| ())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::NodeId;
    use crate::location::Location;
    use crate::state::{Change, ClusterState, Command};
    use crate::version::{CLUSTER_VERSION, PREVIOUS_VERSION};
    use crate::view::View;

    fn identity(nodes: NodeId) -> Identity {
        let founders = (1..=nodes).map(|node| (node, format!("node-{node}:1"))).collect();
        Identity { cluster: 1, secret: [0; 32], shards: 16, job_groups: 4, replication: 3, founders }
    }

    fn founded(nodes: NodeId) -> ClusterState {
        let mut state = ClusterState::default();
        state.apply(&Command::found(identity(nodes), CLUSTER_VERSION));
        state
    }

    /// Returns the number of shards that each node leads, if only those that `may` lead.
    fn led(view: &View, may: impl Fn(NodeId) -> bool) -> Vec<usize> {
        let leaders = view.placement.leaders(may);
        let count =
            |node| (0..view.shards).filter(|shard| leaders[view.group_of(*shard) as usize] == Some(node)).count();
        view.nodes.keys().copied().map(count).collect()
    }

    #[test]
    fn a_new_cluster_has_one_group_for_each_leading_node_and_nothing_to_move() {
        for nodes in [1, 2, 3, 5, 15] {
            let view = View::of(&founded(nodes));
            let (groups, led) = (BTreeSet::from_iter(&view.shared_groups), led(&view, |_| true));
            assert_eq!(view.shared_groups, founding_groups(&identity(nodes)));
            assert_eq!(groups.len(), led.iter().filter(|shards| **shards > 0).count());
            assert!(led.iter().all(|shards| *shards <= 16_usize.div_ceil(nodes as usize) + 1), "{led:?}");
        }
    }

    #[test]
    fn the_founding_groups_are_the_same_in_every_release() {
        assert_eq!(founding_groups(&identity(1)), [0; 16]);
        assert_eq!(founding_groups(&identity(3)), [0, 1, 2, 0, 1, 2, 2, 0, 1, 2, 1, 0, 1, 2, 0, 0]);
    }

    #[test]
    fn only_the_group_of_an_absent_node_gets_another_leader() {
        let view = View::of(&founded(5));
        let (before, after) = (led(&view, |_| true), led(&view, |node| node != 2));
        assert_eq!((after[1], after.iter().sum::<usize>()), (0, 16));
        assert_eq!(before.iter().zip(&after).filter(|(before, after)| before != after).count(), 2, "{after:?}");
    }

    #[test]
    fn an_upgraded_cluster_shares_groups_only_after_the_change_and_keeps_its_leaders() {
        let mut state = ClusterState::default();
        state.apply(&Command::Found { identity: identity(3), sharing: Sharing::Off, version: PREVIOUS_VERSION });
        let before = View::of(&state);
        state.apply(&Command::Change(1, Change::RaiseVersion(CLUSTER_VERSION)));
        let after = View::of(&state);
        assert!((0..16).all(|shard| before.group_of(shard) == shard));
        assert_eq!(BTreeSet::from_iter(&after.shared_groups).len(), 3);
        assert_eq!(led(&before, |_| true), led(&after, |_| true));
    }

    #[test]
    fn a_home_shard_shares_a_group_only_with_those_of_its_region() {
        let mut state = founded(3);
        for (node, region) in (1..).zip(["east", "north", "west"]) {
            let location = Location { region: Some(region.to_owned()), zone: None };
            let introduce =
                Change::Introduce { node, peer: format!("node-{node}:1"), http: String::new(), instance: 1 };
            state.apply(&Command::Change(node.into(), introduce));
            state.apply(&Command::Change(u128::from(node) + 10, Change::Locate { node, instance: 1, location }));
        }
        let view = View::of(&state);
        for (node, region) in (1..).zip(["east", "north", "west"]) {
            let homes = view.home_shards(region);
            let group = view.group_of(homes[0]);
            assert_eq!((0..16).filter(|shard| view.group_of(*shard) == group).collect::<Vec<_>>(), homes);
            assert_eq!(view.placement.leaders(|_| true)[group as usize], Some(node));
        }
    }
}
