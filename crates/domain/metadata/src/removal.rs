//! Judges what the removal of a node would cost, given the nodes that are [up](crate::survival::Observed::up).

use std::collections::BTreeSet;

use crate::NodeId;
use crate::state::ClusterState;
use crate::tolerance::spare_votes;

/// A loss that an operator must confirm.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum RemovalRisk {
    /// A group would have no quorum.
    #[error("too few of the remaining nodes are up to form a quorum")]
    Quorum,
    /// A group would no longer survive a failure.
    #[error("the cluster would no longer survive the failure of a node")]
    Redundancy,
    /// A single node would be left.
    #[error("only one copy of the data would be left")]
    LastCopy,
}

/// Returns the risk of removing `node`. If it is down, a loss that the cluster has already suffered is no risk, so a
/// failed node can be replaced.
pub fn risk(state: &ClusterState, node: NodeId, up: &BTreeSet<NodeId>) -> Option<RemovalRisk> {
    let (replicas, staying) = (state.identity().map(|_| state.replicas())?, state.staying());
    let rest = &staying - &BTreeSet::from([node]);
    let spare = |members: &BTreeSet<NodeId>| {
        let mut topology = state.topology().clone();
        if topology.is_used() && *members != staying {
            topology.replan(replicas, members);
        }
        let (placement, meta) = (topology.placement(replicas, members), topology.meta_voters(members));
        let groups = (0..placement.groups()).map(|group| placement.replicas(group)).chain([&meta[..]]);
        groups.map(|voters| spare_votes(voters, |voter| up.contains(&voter))).min().flatten()
    };
    if rest.is_empty() || rest == staying {
        return None;
    }
    let weakens_further = up.contains(&node) && !rest.is_subset(up);
    let before = spare(&staying);
    match spare(&rest) {
        None if before.is_some() || weakens_further => Some(RemovalRisk::Quorum),
        Some(0) if before > Some(0) || weakens_further => Some(RemovalRisk::Redundancy),
        _ => (up.contains(&node) && rest.len() == 1).then_some(RemovalRisk::LastCopy),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Command, Identity};

    #[test]
    fn a_removal_is_risky_if_it_costs_the_quorum_or_the_last_spare_vote() {
        for (nodes, up, removed, expected) in [
            (4, &[1, 2, 3, 4][..], 4, None),
            (3, &[1, 2, 3], 3, Some(RemovalRisk::Redundancy)),
            (3, &[1, 2], 2, Some(RemovalRisk::Quorum)),
            (3, &[1, 2], 3, None),
            (4, &[1, 2, 3], 3, Some(RemovalRisk::Redundancy)),
            (4, &[1, 2, 3], 4, None),
            (5, &[1, 2, 3], 3, Some(RemovalRisk::Quorum)),
            (2, &[1, 2], 2, Some(RemovalRisk::LastCopy)),
            (3, &[1, 2, 3], 7, None),
        ] {
            let founders = (1..=nodes).map(|node| (node, String::new())).collect();
            let identity =
                Identity { cluster: 1, secret: [0; 32], shards: 16, job_groups: 4, replication: 3, founders };
            let mut state = ClusterState::default();
            state.apply(&Command::Found { identity, sharing: crate::sharing::Sharing::Off, version: 0 });
            assert_eq!(risk(&state, removed, &up.iter().copied().collect()), expected, "{removed} of {nodes}, {up:?}");
        }
    }
}
