//! Plans which group leaderships a node transfers, and to which nodes.

use std::collections::BTreeSet;

use crate::placement::Placement;
use crate::view::View;
use crate::{GroupNumber, NodeId};

/// Maximum number of concurrent transfers for rebalancing.
const MAX_CONCURRENT_TRANSFERS: usize = 4;

/// A group that this node leads.
#[derive(Clone, Debug)]
pub struct Leadership {
    /// The group.
    pub group: GroupNumber,
    /// The group's voters.
    pub voters: BTreeSet<NodeId>,
    /// The other nodes that could take over immediately.
    pub successors: Vec<NodeId>,
}

/// Returns the groups that node `me` should hand over, each with its next leader. Only nodes in `fit` may lead.
///
/// If `me` may not lead, each group goes to the best available successor. Otherwise the node only rebalances, and
/// transfers a group only to its preferred leader.
pub fn handovers(
    placement: &Placement,
    me: NodeId,
    fit: &BTreeSet<NodeId>,
    led: &[Leadership],
) -> Vec<(GroupNumber, NodeId)> {
    let preferred = placement.leaders(|node| fit.contains(&node));
    let leaves_all = !fit.contains(&me);
    let successor = |led: &Leadership| {
        debug_assert!(!led.successors.contains(&me), "node {me} succeeds itself as leader of group {}", led.group);
        let preferred = preferred.get(led.group as usize).copied().flatten();
        let fits = |node: &&NodeId| if leaves_all { fit.contains(*node) } else { Some(**node) == preferred };

        // Choose the preferred leader, or else the lowest node id.
        let to = led.successors.iter().filter(fits).min_by_key(|node| (Some(**node) != preferred, **node))?;
        Some((led.group, *to))
    };

    led.iter().filter_map(successor).take(if leaves_all { usize::MAX } else { MAX_CONCURRENT_TRANSFERS }).collect()
}

/// Returns the groups that `me` should hand to an interim leader, because their preferred leader is
/// [deferred](View::deferred_replica). None of them is among its [`handovers`].
pub fn interim_handovers(
    view: &View,
    me: NodeId,
    fit: &BTreeSet<NodeId>,
    led: &[Leadership],
) -> Vec<(GroupNumber, NodeId)> {
    let interim = |led: &Leadership| {
        let deferred = view.deferred_replica(led.group, me, &led.voters)?;
        let preferred = view.placement.leaders(|node| fit.contains(&node))[led.group as usize];
        let planned = view.placement.replicas(led.group);
        let to = planned.iter().find(|node| fit.contains(node) && led.successors.contains(node))?;

        // While another new replica is missing, the move may stall under the interim leader.
        let is_last = planned.iter().all(|node| *node == deferred || led.voters.contains(node));
        (is_last && preferred == Some(deferred)).then_some((led.group, *to))
    };
    led.iter().filter_map(interim).take(if fit.contains(&me) { MAX_CONCURRENT_TRANSFERS } else { 0 }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(nodes: &[NodeId]) -> BTreeSet<NodeId> {
        nodes.iter().copied().collect()
    }

    #[test]
    fn a_node_hands_over_what_another_should_lead_and_everything_when_it_may_lead_nothing() {
        let nodes = set(&[1, 2, 3]);
        let placement = Placement::new(&nodes, 12, 3);
        let led = |successors: &[NodeId]| -> Vec<Leadership> {
            (0..12).map(|group| Leadership { group, voters: nodes.clone(), successors: successors.to_vec() }).collect()
        };

        let preferred = |fit: &BTreeSet<NodeId>| placement.leaders(|node| fit.contains(&node));

        // Node 1 leads all twelve, of which it should lead four.
        let spread = handovers(&placement, 1, &nodes, &led(&[2, 3]));
        assert_eq!(spread.len(), MAX_CONCURRENT_TRANSFERS);
        assert!(spread.iter().all(|(group, to)| preferred(&nodes)[*group as usize] == Some(*to)), "{spread:?}");

        // Only a node whose log is complete can lead.
        let to_2 = handovers(&placement, 1, &nodes, &led(&[2]));
        assert!(!to_2.is_empty() && to_2.iter().all(|(_, to)| *to == 2), "{to_2:?}");

        // It is to lead nothing, so that all go, each to the one who should have it.
        let others = set(&[2, 3]);
        let all = handovers(&placement, 1, &others, &led(&[2, 3]));
        assert_eq!(all.len(), 12);
        assert!(all.iter().all(|(group, to)| preferred(&others)[*group as usize] == Some(*to)), "{all:?}");
        let to_3 = handovers(&placement, 1, &others, &led(&[3]));
        assert_eq!(to_3, (0..12).map(|group| (group, 3)).collect::<Vec<_>>(), "uses any available successor");
        assert!(handovers(&placement, 1, &set(&[]), &led(&[2, 3])).is_empty(), "nobody may lead");
    }
}
