//! Plans the steps that move shards and the metadata group to their assigned nodes, one step at a time.

use std::collections::BTreeSet;
use std::fmt;

use tollgate_limiter::ShardId;

use crate::NodeId;
use crate::state::Duty;
use crate::tolerance::spare_votes;
use crate::view::View;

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
    /// Change a shard's replicas through its leader.
    MoveShard {
        /// The shard.
        shard: ShardId,
        /// The shard's leader.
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
            Self::MoveShard { shard, leader, replicas } => {
                write!(f, "node {leader} moves shard {shard} to {replicas:?}")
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

/// A shard's membership, as reported by its leader.
#[derive(Clone, Debug)]
pub struct KeptShard {
    /// The shard's leader.
    pub leader: NodeId,
    /// The voters, and any learners that must be removed.
    pub members: BTreeSet<NodeId>,
    /// True if every member knows this membership.
    pub is_settled: bool,
}

/// Returns the steps that can run now, most urgent first. A shard without a leader is `None` in `shards`, and moves
/// later. Only nodes in `fit` may lead a shard.
pub fn due_steps(
    view: &View,
    meta: &MetaMembers,
    shards: &[Option<KeptShard>],
    alive: &BTreeSet<NodeId>,
    fit: &BTreeSet<NodeId>,
) -> Vec<Step> {
    debug_assert_eq!(shards.len(), view.placement.shards() as usize, "the placement must cover every shard");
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
        // A node opens no shard until it has joined the metadata group.
        let started = alive & &meta.all;
        return [Step::MoveMeta { voters, learners }]
            .into_iter()
            .chain(shard_moves(view, shards, &started, fit))
            .collect();
    }

    // The membership of a shard without a leader is unknown.
    let keeps_any = |node: NodeId| {
        let keeps = |shard: &KeptShard| shard.members.contains(&node) || !shard.is_settled;
        shards.iter().any(|shard| shard.as_ref().is_none_or(keeps))
    };

    let forgotten =
        leaving.into_iter().filter(|node| !keeps_any(*node) && !meta.voters.contains(node)).map(Step::Forget);
    shard_moves(view, shards, alive, fit).chain(forgotten).collect()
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

fn shard_moves(
    view: &View,
    shards: &[Option<KeptShard>],
    alive: &BTreeSet<NodeId>,
    fit: &BTreeSet<NodeId>,
) -> impl Iterator<Item = Step> {
    (0..).zip(shards).filter_map(move |(shard, kept)| {
        let KeptShard { leader, members, .. } = kept.as_ref()?;
        let planned = view.placement.replicas(shard);

        // A replica is deferred only if another one can lead until it has joined.
        let has_interim = |deferred: &NodeId| planned.iter().any(|node| node != deferred && fit.contains(node));
        let deferred = view.deferred_replica(shard, *leader, members).filter(has_interim);
        let wanted = planned.iter().copied().filter(|node| Some(*node) != deferred);

        // An outgoing leader stays a member until it has handed over, so that no units are lost.
        let replicas: BTreeSet<NodeId> = wanted.chain([*leader]).collect();
        let is_due = replicas != *members && may_change_voters(members, &replicas, &view.staying, alive);
        (is_due && alive.contains(leader)).then_some(Step::MoveShard { shard, leader: *leader, replicas })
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

    /// A cluster of two shards, each on two nodes, of which some are leaving.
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

    fn kept(leader: NodeId, members: &[NodeId]) -> Option<KeptShard> {
        Some(KeptShard { leader, members: set(members), is_settled: true })
    }

    /// Shards that are where they should be.
    fn in_place(view: &View) -> Vec<Option<KeptShard>> {
        (0..2).map(|shard| kept(view.placement.replicas(shard)[0], view.placement.replicas(shard))).collect()
    }

    fn next_step(
        view: &View,
        meta: &MetaMembers,
        shards: &[Option<KeptShard>],
        alive: &BTreeSet<NodeId>,
    ) -> Option<Step> {
        StepRotation::default().choose(due_steps(view, meta, shards, alive, alive))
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
        let due = due_steps(&view, &meta(2, &[1, 2, 3], &[1, 2, 3]), &[kept(2, &[1, 2]), kept(3, &[1, 3])], &all, &all);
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
    fn group_0_goes_before_the_shards() {
        let all = set(&[1, 2, 3]);
        let three = view(&[1, 2, 3], &[]);
        let moved = Some(Step::MoveMeta { voters: all.clone(), learners: set(&[]) });
        assert_eq!(next_step(&three, &meta(1, &[1, 2], &[1, 2]), &[None, None], &all), moved, "a node has come");
        let dead = set(&[1, 2]);
        assert_eq!(next_step(&three, &meta(1, &[1, 2], &[1, 2]), &[None, None], &dead), None, "it does not answer");
    }

    #[test]
    fn a_leaving_leader_has_another_lead_before_it_goes() {
        let view = view(&[1, 2, 3], &[1]);
        let all = set(&[1, 2, 3]);
        let step = |leader, voters: &[NodeId]| next_step(&view, &meta(leader, voters, &[1, 2, 3]), &[None, None], &all);
        assert_eq!(step(1, &[1, 2, 3]), Some(Step::LeaveMeta { to: 2 }));
        assert_eq!(step(2, &[1, 2, 3]), Some(Step::MoveMeta { voters: set(&[2, 3]), learners: set(&[1]) }));
        assert_eq!(step(2, &[2, 3]), None, "its shards have no leader");
    }

    #[test]
    fn a_shard_moves_with_its_leader_in_it_and_a_node_without_shards_is_forgotten() {
        let view = view(&[1, 2, 3], &[1]);
        let (meta, all) = (meta(2, &[2, 3], &[1, 2, 3]), set(&[1, 2, 3]));
        let step = |shards: &[Option<KeptShard>], alive: &BTreeSet<NodeId>| next_step(&view, &meta, shards, alive);

        let led_by_the_leaving = [kept(1, &[1, 2]), kept(2, &[2, 3])];
        let moved = Step::MoveShard { shard: 0, leader: 1, replicas: all.clone() };
        assert_eq!(step(&led_by_the_leaving, &all), Some(moved));
        assert_eq!(step(&led_by_the_leaving, &set(&[1, 2])), None, "who is to keep it does not answer");
        assert_eq!(step(&led_by_the_leaving, &set(&[2, 3])), None, "its leader does not answer");

        let handed_over = [kept(2, &[1, 2, 3]), kept(2, &[2, 3])];
        assert_eq!(step(&handed_over, &all), Some(Step::MoveShard { shard: 0, leader: 2, replicas: set(&[2, 3]) }));
        assert_eq!(step(&[kept(2, &[2, 3]), kept(2, &[2, 3])], &all), Some(Step::Forget(1)));
        assert_eq!(step(&[kept(2, &[2, 3]), None], &all), None, "nobody knows who keeps a shard without a leader");
    }
}
