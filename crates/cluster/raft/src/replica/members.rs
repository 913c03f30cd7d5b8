//! Changes a group's voters and learners, and finds candidates for leadership transfer.
//!
//! # Invariants
//!
//! - A node becomes a voter only after it has caught up as a learner.
//! - A replica runs one membership change at a time. Calling it again completes one that was interrupted.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, RaftMetrics};

use super::Replica;
use crate::errors::MembershipError;
use crate::planted::Planted;
use crate::type_config::{NodeId, TypeConfig, term_of};

/// The timeout for a new voter to catch up. Replication continues after it, and the next attempt waits again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// The maximum lag, in entries, of a leadership transfer target. The target catches up during the transfer.
const MAX_SUCCESSOR_LAG: u64 = 64;

impl Replica {
    /// Returns the other voters that are sufficiently up to date to take over leadership.
    pub fn successors(&self) -> Vec<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let up_to_date =
            |node: &NodeId| matched(&metrics, *node).is_some_and(|matched| matched + MAX_SUCCESSOR_LAG >= last);
        let voters = metrics.membership_config.voter_ids().filter(|node| *node != metrics.id);

        // A new leader needs several round trips to find the end of a follower's log. A transfer does not wait that long.
        let is_following = |node: &NodeId| {
            let matched = metrics.replication.as_ref().and_then(|replication| *replication.get(node)?);
            matched.is_some_and(|matched| term_of(*matched.committed_leader_id()) == metrics.current_term)
        };
        voters.filter(up_to_date).filter(|node| !self.calls.spans_regions() || is_following(node)).collect()
    }

    /// Returns whether the membership is committed and replicated to every member. A non-member may then drop its
    /// replica.
    pub fn is_settled(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let is_committed = metrics.committed_membership_config == *membership;
        let changed = membership.log_id().map_or(0, |changed| changed.index);
        let has_membership =
            |node: &NodeId| *node == metrics.id || matched(&metrics, *node).is_some_and(|matched| matched >= changed);
        is_committed
            && membership.get_joint_config().len() == 1
            && membership.nodes().all(|(node, _)| has_membership(node))
    }

    /// Returns whether decisions need a quorum of both the old and the new voters. If a leader fails in that state, it
    /// lasts until the next call of [`Replica::change_members`].
    pub fn is_joint(&self) -> bool {
        self.raft.metrics().borrow_watched().membership_config.get_joint_config().len() > 1
            && !Planted::JointConsensusStays.is_made()
    }

    /// Returns whether a call of [`Replica::change_members`] is in progress on this node.
    pub fn is_changing_members(&self) -> bool {
        self.membership_change.try_lock().is_err()
    }

    /// Sets the group's voters and learners. New voters catch up first. If more than one voter changes, decisions need a
    /// quorum of both the old and the new voters until the change commits (joint consensus).
    pub async fn change_members(
        &self,
        voters: &BTreeSet<NodeId>,
        learners: &BTreeSet<NodeId>,
    ) -> Result<(), MembershipError> {
        let failed = |error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>| match error.forward_to_leader() {
            Some(_) => lost_leadership(),
            None => MembershipError(error.to_string()),
        };
        debug_assert!(!voters.is_empty(), "a group without voters never commits again");
        debug_assert!(voters.is_disjoint(learners), "a node cannot be both voter and learner");
        let _one_at_a_time = self.membership_change.lock().await;
        let wanted: BTreeSet<NodeId> = voters.union(learners).copied().collect();
        let current = self.members();

        // New members catch up as learners first, so that the quorum never waits for them.
        for node in wanted.difference(&current) {
            self.raft.add_learner(*node, BasicNode::default(), false).await.map_err(failed)?;
        }

        if !Planted::PromotedBeforeCatchUp.is_made() {
            self.wait_for_catch_up(voters.difference(&self.voters()).copied().collect()).await?;
        }
        if self.voters() != *voters || self.is_joint() {
            self.raft.change_membership(ChangeMembers::ReplaceAllVoters(voters.clone()), true).await.map_err(failed)?;
        }

        let removed: BTreeSet<NodeId> = self.members().difference(&wanted).copied().collect();
        if !removed.is_empty() {
            self.raft.change_membership(ChangeMembers::RemoveNodes(removed), true).await.map_err(failed)?;
        }

        Ok(())
    }

    /// Waits until `nodes` have replicated the current log. A lagging node may not even host the group, and promoting
    /// such nodes could block commits permanently. Openraft's own wait treats any short log as caught up.
    async fn wait_for_catch_up(&self, nodes: Vec<NodeId>) -> Result<(), MembershipError> {
        let last_index = self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        let has_caught_up = |metrics: &RaftMetrics<TypeConfig>, node: NodeId| {
            node == metrics.id || matched(metrics, node).is_some_and(|matched| matched >= last_index)
        };
        let is_done = |metrics: &RaftMetrics<TypeConfig>| {
            metrics.replication.is_none() || nodes.iter().all(|node| has_caught_up(metrics, *node))
        };
        let waited = self.raft.wait(Some(CATCH_UP_TIMEOUT)).metrics(is_done, "new voters catch up").await;
        let metrics = waited.map_err(|error| MembershipError(error.to_string()))?;
        let is_still_leader = metrics.replication.is_some();
        if is_still_leader { Ok(()) } else { Err(lost_leadership()) }
    }
}

/// Returns the highest index known to be replicated to `follower`, from the leader's metrics.
fn matched(metrics: &RaftMetrics<TypeConfig>, follower: NodeId) -> Option<u64> {
    let matched = metrics.replication.as_ref()?.get(&follower)?.as_ref()?;
    Some(matched.index)
}

fn lost_leadership() -> MembershipError {
    MembershipError("this node lost leadership".to_owned())
}
