//! Plans the steps that move the metadata group and the other groups to their assigned nodes, one step at a time.

use std::collections::BTreeSet;
use std::fmt;

use crate::state::Duty;
use crate::tolerance::spare_votes;
use crate::view::View;
use crate::{GroupNumber, NodeId};

/// One step toward the target placement.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Step {
    /// Change the voters and learners of the metadata group.
    MoveMeta {
        /// The target voters.
        voters: BTreeSet<NodeId>,
        /// The target learners.
        learners: BTreeSet<NodeId>,
    },
    /// Transfer the metadata leadership away from this node.
    LeaveMeta {
        /// The next leader.
        to: NodeId,
    },
    /// Change a group's replicas through its leader.
    MoveGroup {
        /// The group.
        group: GroupNumber,
        /// The group's leader.
        leader: NodeId,
        /// The target replicas.
        replicas: BTreeSet<NodeId>,
    },
    /// Remove a leaving node whose replicas have all moved.
    Forget(NodeId),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MoveMeta { voters, learners } => {
                write!(f, "replicate cluster metadata to voting nodes {voters:?} and non-voting nodes {learners:?}")
            }
            Self::LeaveMeta { to } => write!(f, "transfer metadata leadership to node {to}"),
            Self::MoveGroup { group, leader, replicas } => {
                write!(f, "node {leader} moves group {group} to {replicas:?}")
            }
            Self::Forget(node) => write!(f, "node {node} has left"),
        }
    }
}

/// Rotates through the due steps, so that a failing step does not block the others.
#[derive(Debug, Default)]
pub struct StepRotation {
    /// Due steps that have failed since all were last tried.
    failed: Vec<Step>,
}

impl StepRotation {
    /// Returns the most urgent step that has not failed. Starts over once all have failed.
    pub fn choose(&mut self, due: Vec<Step>) -> Option<Step> {
        self.failed.retain(|step| due.contains(step));
        if self.failed.len() >= due.len() {
            self.failed.clear();
        }
        due.into_iter().find(|step| !self.failed.contains(step))
    }

    /// Defers a failed step until the others have been tried.
    pub fn postpone(&mut self, step: Step) {
        self.failed.push(step);
    }
}

/// The metadata group's membership, as seen by its leader.
#[derive(Clone, Debug, Default)]
pub struct MetaMembers {
    /// The metadata leader.
    pub leader: NodeId,
    /// The nodes that vote.
    pub voters: BTreeSet<NodeId>,
    /// Voters and learners.
    pub all: BTreeSet<NodeId>,
    /// The other voters whose logs are nearly up to date.
    pub successors: Vec<NodeId>,
}

/// A group's membership, as reported by its leader.
#[derive(Clone, Debug)]
pub struct GroupMembers {
    /// The group's leader.
    pub leader: NodeId,
    /// The voters, and any learners that must be removed.
    pub members: BTreeSet<NodeId>,
    /// True if every member knows this membership.
    pub is_settled: bool,
}

/// Returns the steps that can run now, most urgent first. A group without a leader is `None` in `groups`, and moves
/// later. The nodes in `alive` are reachable and can write. Only nodes in `fit` may lead a group.
pub fn due_steps(
    view: &View,
    meta: &MetaMembers,
    groups: &[Option<GroupMembers>],
    alive: &BTreeSet<NodeId>,
    fit: &BTreeSet<NodeId>,
) -> Vec<Step> {
    debug_assert_eq!(groups.len(), view.placement.groups() as usize, "the placement must cover every group");
    let voters = view.meta_voters();
    let leaving: BTreeSet<NodeId> =
        view.nodes.iter().filter(|(_, member)| member.duty == Duty::Leaving).map(|(node, _)| *node).collect();

    // Transfer the leadership first, because a removed leader cannot report that the change has committed.
    if !voters.contains(&meta.leader) {
        let may_lead = |node: &&NodeId| voters.contains(*node) && alive.contains(*node);
        if let Some(to) = meta.successors.iter().filter(may_lead).min() {
            return vec![Step::LeaveMeta { to: *to }];
        }
    }

    // Every other node is a learner, because it needs the limits. A leaving node also learns of its removal that way.
    let voters =
        if may_change_voters(&meta.voters, &voters, &view.staying, alive) { voters } else { meta.voters.clone() };
    let is_learner = |node: &NodeId| !voters.contains(node) && (meta.all.contains(node) || alive.contains(node));
    let learners: BTreeSet<NodeId> = view.nodes.keys().copied().filter(is_learner).collect();
    if meta.voters != voters || meta.all != &voters | &learners {
        // A node opens no group until it has joined the metadata group.
        let started = alive & &meta.all;
        return [Step::MoveMeta { voters, learners }]
            .into_iter()
            .chain(group_moves(view, groups, &started, fit))
            .collect();
    }

    // The membership of a group without a leader is unknown.
    let keeps_any = |node: NodeId| {
        let keeps = |group: &GroupMembers| group.members.contains(&node) || !group.is_settled;
        groups.iter().any(|group| group.as_ref().is_none_or(keeps))
    };

    let forgotten =
        leaving.into_iter().filter(|node| !keeps_any(*node) && !meta.voters.contains(node)).map(Step::Forget);
    group_moves(view, groups, alive, fit).chain(forgotten).collect()
}

/// Returns whether a group can change its voters now. New voters must be up, and so must a majority. While a remaining
/// voter is down, only the removal of a node may cost spare votes.
fn may_change_voters(
    from: &BTreeSet<NodeId>,
    to: &BTreeSet<NodeId>,
    staying: &BTreeSet<NodeId>,
    alive: &BTreeSet<NodeId>,
) -> bool {
    let spare = |voters: &BTreeSet<NodeId>| spare_votes(voters, |node| alive.contains(&node));
    let is_affordable = to.is_subset(alive) || spare(to) >= spare(from) || !from.is_subset(staying);
    (to - from).is_subset(alive) && spare(to).is_some() && is_affordable
}

fn group_moves(
    view: &View,
    groups: &[Option<GroupMembers>],
    alive: &BTreeSet<NodeId>,
    fit: &BTreeSet<NodeId>,
) -> impl Iterator<Item = Step> {
    (0..).zip(groups).filter_map(move |(group, known)| {
        let GroupMembers { leader, members, .. } = known.as_ref()?;
        let planned = view.placement.replicas(group);

        // A replica is deferred only if another one can lead until it has joined.
        let has_interim = |deferred: &NodeId| planned.iter().any(|node| node != deferred && fit.contains(node));
        let deferred = view.deferred_replica(group, *leader, members).filter(has_interim);
        let wanted = planned.iter().copied().filter(|node| Some(*node) != deferred);

        // An outgoing leader stays a member until it has handed over, so that no units are lost.
        let replicas: BTreeSet<NodeId> = wanted.chain([*leader]).collect();
        let is_due = replicas != *members && may_change_voters(members, &replicas, &view.staying, alive);
        (is_due && alive.contains(leader)).then_some(Step::MoveGroup { group, leader: *leader, replicas })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::Placement;
    use crate::state::Member;

    fn set(nodes: &[NodeId]) -> BTreeSet<NodeId> {
        nodes.iter().copied().collect()
    }

    /// A cluster of two groups, each on two nodes, of which some are leaving.
    fn view(nodes: &[NodeId], leaving: &[NodeId]) -> View {
        let duty = |node| if leaving.contains(&node) { Duty::Leaving } else { Duty::Serving };
        let members = nodes.iter().map(|node| (*node, Member { duty: duty(*node), ..Member::default() }));
        let staying = set(nodes).difference(&set(leaving)).copied().collect();
        View {
            nodes: members.collect(),
            shards: 2,
            placement: Placement::new(&staying, 2, 2),
            staying,
            ..View::default()
        }
    }

    fn meta(leader: NodeId, voters: &[NodeId], all: &[NodeId]) -> MetaMembers {
        let successors = voters.iter().copied().filter(|node| *node != leader).collect();
        MetaMembers { leader, voters: set(voters), all: set(all), successors }
    }

    fn settled(leader: NodeId, members: &[NodeId]) -> Option<GroupMembers> {
        Some(GroupMembers { leader, members: set(members), is_settled: true })
    }

    /// Shards that are where they should be.
    fn in_place(view: &View) -> Vec<Option<GroupMembers>> {
        (0..2).map(|group| settled(view.placement.replicas(group)[0], view.placement.replicas(group))).collect()
    }

    fn next_step(
        view: &View,
        meta: &MetaMembers,
        groups: &[Option<GroupMembers>],
        alive: &BTreeSet<NodeId>,
    ) -> Option<Step> {
        StepRotation::default().choose(due_steps(view, meta, groups, alive, alive))
    }

    #[test]
    fn voters_change_only_if_the_quorum_stays_safe() {
        let five = [1, 2, 3, 4, 5];
        for (claim, from, to, leaving, down, expected) in [
            ("all are up", &five[..], &[1, 2, 3][..], &[][..], &[][..], true),
            ("the new voter is down", &[1, 2, 3], &[1, 2, 4], &[3], &[4], false),
            ("the old voter is down", &[1, 2, 3], &[1, 2, 4], &[], &[3], true),
            ("a remaining voter is down", &[1, 2, 3], &[1, 2, 4], &[], &[2], true),
            ("shrinking would cost the spare vote", &five, &[1, 2, 3], &[], &[3], false),
            ("a removal may cost it", &five, &[1, 2, 3], &[5], &[3], true),
            ("but not the quorum", &[1, 2, 3], &[1, 2], &[3], &[2], false),
        ] {
            let without = |nodes| &set(&five) - &set(nodes);
            assert_eq!(may_change_voters(&set(from), &set(to), &without(leaving), &without(down)), expected, "{claim}");
        }
    }

    #[test]
    fn a_node_joins_as_a_learner_while_another_new_voter_is_down() {
        let step = next_step(&view(&[1, 2, 3, 4], &[]), &meta(1, &[1, 2], &[1, 2]), &[None, None], &set(&[1, 2, 4]));
        assert_eq!(step, Some(Step::MoveMeta { voters: set(&[1, 2]), learners: set(&[4]) }));
    }

    #[test]
    fn steps_that_fail_take_turns() {
        let (view, all) = (view(&[1, 2, 3], &[1]), set(&[1, 2, 3]));
        let due =
            due_steps(&view, &meta(2, &[1, 2, 3], &[1, 2, 3]), &[settled(2, &[1, 2]), settled(3, &[1, 3])], &all, &all);
        let mut rotation = StepRotation::default();
        for place in [0, 1, 2, 0] {
            assert_eq!(rotation.choose(due.clone()).as_ref(), Some(&due[place]));
            rotation.postpone(due[place].clone());
        }
    }

    #[test]
    fn a_cluster_where_all_is_in_place_takes_no_step() {
        let view = view(&[1, 2, 3], &[]);
        assert_eq!(next_step(&view, &meta(1, &[1, 2, 3], &[1, 2, 3]), &in_place(&view), &set(&[1, 2, 3])), None);
    }

    #[test]
    fn the_metadata_group_moves_before_the_shards() {
        let all = set(&[1, 2, 3]);
        let three = view(&[1, 2, 3], &[]);
        let moved = Some(Step::MoveMeta { voters: all.clone(), learners: set(&[]) });
        assert_eq!(next_step(&three, &meta(1, &[1, 2], &[1, 2]), &[None, None], &all), moved, "a node has come");
        let dead = set(&[1, 2]);
        assert_eq!(next_step(&three, &meta(1, &[1, 2], &[1, 2]), &[None, None], &dead), None, "it does not answer");
    }

    #[test]
    fn a_leaving_leader_transfers_its_leadership_first() {
        let view = view(&[1, 2, 3], &[1]);
        let all = set(&[1, 2, 3]);
        let step = |leader, voters: &[NodeId]| next_step(&view, &meta(leader, voters, &[1, 2, 3]), &[None, None], &all);
        assert_eq!(step(1, &[1, 2, 3]), Some(Step::LeaveMeta { to: 2 }));
        assert_eq!(step(2, &[1, 2, 3]), Some(Step::MoveMeta { voters: set(&[2, 3]), learners: set(&[1]) }));
        assert_eq!(step(2, &[2, 3]), None, "its groups have no leader");
    }

    #[test]
    fn a_group_moves_with_its_leader_in_it_and_a_node_without_shards_is_forgotten() {
        let view = view(&[1, 2, 3], &[1]);
        let (meta, all) = (meta(2, &[2, 3], &[1, 2, 3]), set(&[1, 2, 3]));
        let step = |groups: &[Option<GroupMembers>], alive: &BTreeSet<NodeId>| next_step(&view, &meta, groups, alive);

        let led_by_the_leaving = [settled(1, &[1, 2]), settled(2, &[2, 3])];
        let moved = Step::MoveGroup { group: 0, leader: 1, replicas: all.clone() };
        assert_eq!(step(&led_by_the_leaving, &all), Some(moved));
        assert_eq!(step(&led_by_the_leaving, &set(&[1, 2])), None, "who is to keep it does not answer");
        assert_eq!(step(&led_by_the_leaving, &set(&[2, 3])), None, "its leader does not answer");

        let handed_over = [settled(2, &[1, 2, 3]), settled(2, &[2, 3])];
        assert_eq!(step(&handed_over, &all), Some(Step::MoveGroup { group: 0, leader: 2, replicas: set(&[2, 3]) }));
        assert_eq!(step(&[settled(2, &[2, 3]), settled(2, &[2, 3])], &all), Some(Step::Forget(1)));
        assert_eq!(step(&[settled(2, &[2, 3]), None], &all), None, "nobody knows who keeps a group without a leader");
    }
}
