//! Decides a founding node's next bootstrap step from its peers' responses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tollgate_metadata::view::meta_voters;
use tollgate_raft::{Founding, NodeId};
use tollgate_transport::HelloRejection;

use crate::messaging::wire::Pong;

/// Delay before a founder initializes a group in place of its absent designated leader.
pub const FALLBACK_FOUNDING_DELAY: Duration = Duration::from_millis(700);

/// The founders that must respond, all without data, before they create a cluster.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum FoundingQuorum {
    /// More than half of them.
    #[default]
    Majority,
    /// All of them, so that founders which lost their data cannot create a second cluster while another one is down.
    All,
}

/// The next step of a founder.
#[derive(Clone, Debug)]
pub enum FoundingStep {
    /// Found the metadata group, or join it if it exists.
    Open(Founding),
    /// Poll the other founders again.
    Wait,
    /// Too many founders have permanently rejected this node.
    GiveUp,
}

/// Returns the next step for the founder `me`, given the others' responses and rejections.
pub fn next_step(
    me: NodeId,
    founders: &BTreeSet<NodeId>,
    responses: &BTreeMap<NodeId, Pong>,
    rejections: &BTreeMap<NodeId, HelloRejection>,
    required: FoundingQuorum,
) -> FoundingStep {
    debug_assert!(founders.contains(&me) && !responses.contains_key(&me), "node {me} is one of {founders:?}");
    let quorum = founders.len() / 2 + 1;

    // A cluster that exists is joined, not founded again.
    if responses.values().any(|pong| pong.formed) {
        return FoundingStep::Open(Founding::LateFounder);
    }

    // Only a member of an existing cluster remembers an earlier holder of this node's number. A recovered cluster has
    // another ID.
    let exists = rejections.values().any(|rejection| {
        matches!(rejection, HelloRejection::OtherData | HelloRejection::Forgotten | HelloRejection::OtherCluster)
    });
    let required = match required {
        FoundingQuorum::Majority => quorum,
        FoundingQuorum::All => founders.len(),
    };
    if responses.len() + 1 >= required && !exists {
        let voters = meta_voters(founders);
        let after = if voters.first() == Some(&me) { Duration::ZERO } else { FALLBACK_FOUNDING_DELAY };
        return FoundingStep::Open(Founding::Voters { voters: voters.into_iter().collect(), after });
    }

    if founders.len() - rejections.len() < quorum { FoundingStep::GiveUp } else { FoundingStep::Wait }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes the step of node 1 of five, given the nodes that respond, each with whether it has a cluster, and those that reject it.
    fn step(responses: &[(NodeId, bool)], rejections: &[NodeId]) -> String {
        let responses = responses.iter().map(|(node, formed)| (*node, Pong { formed: *formed })).collect();
        let rejections = rejections.iter().map(|node| (*node, HelloRejection::OtherKey)).collect();
        match next_step(1, &(1..=5).collect(), &responses, &rejections, FoundingQuorum::Majority) {
            FoundingStep::Open(Founding::Joined | Founding::LateFounder) => "join".to_owned(),
            FoundingStep::Open(Founding::Voters { voters, .. }) => format!("found with {} voters", voters.len()),
            FoundingStep::Wait => "wait".to_owned(),
            FoundingStep::GiveUp => "give up".to_owned(),
        }
    }

    #[test]
    fn a_founder_needs_a_quorum_unless_the_cluster_exists() {
        assert_eq!(step(&[], &[]), "wait");
        assert_eq!(step(&[(2, false)], &[]), "wait", "two of five are no quorum");
        assert_eq!(step(&[(2, false), (3, false)], &[]), "found with 5 voters");
        assert_eq!(step(&[(4, true)], &[]), "join", "one that knows the cluster is enough");
        assert_eq!(step(&[(2, false)], &[3, 4]), "wait", "the last may still respond");
        assert_eq!(step(&[(2, false)], &[3, 4, 5]), "give up");
    }

    #[test]
    fn two_empty_founders_wait_if_the_third_may_have_a_cluster() {
        for (third, required, waits) in [
            (None, FoundingQuorum::Majority, false),
            (Some(HelloRejection::OtherKey), FoundingQuorum::Majority, false),
            (Some(HelloRejection::OtherData), FoundingQuorum::Majority, true),
            (Some(HelloRejection::Forgotten), FoundingQuorum::Majority, true),
            (Some(HelloRejection::OtherCluster), FoundingQuorum::Majority, true),
            (None, FoundingQuorum::All, true),
        ] {
            let rejections = third.map(|rejection| (3, rejection)).into_iter().collect();
            let step = next_step(1, &(1..=3).collect(), &[(2, Pong { formed: false })].into(), &rejections, required);
            assert_eq!(matches!(step, FoundingStep::Wait), waits, "{third:?}, {required:?}");
        }
    }

    #[test]
    fn one_founder_starts_immediately_and_the_others_wait() {
        let founders: BTreeSet<NodeId> = (1..=3).collect();
        let begins = |me: NodeId| {
            let responses = founders.iter().filter(|node| **node != me).map(|node| (*node, Pong { formed: false }));
            let step = next_step(me, &founders, &responses.collect(), &BTreeMap::new(), FoundingQuorum::All);
            matches!(step, FoundingStep::Open(Founding::Voters { after, .. }) if after.is_zero())
        };
        assert_eq!(founders.iter().filter(|node| begins(**node)).count(), 1);
    }
}
