//! The members of a group: who votes, who follows, and who could lead next.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, RaftMetrics};

use super::Replica;
use crate::errors::MembershipError;
use crate::types::{NodeId, TypeConfig};

/// Deadline of a new voter to catch up. One that takes longer goes on meanwhile, and is waited for with the next attempt.
const CATCH_UP: Duration = Duration::from_secs(20);

/// Entries that a voter may lack and still be next to lead: it gets them while it is told to.
const SMALL_LAG: u64 = 64;

impl Replica {
    /// The other voters whose logs are as good as complete, so that each could lead next.
    pub fn successors(&self) -> Vec<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let up_to_date = |node: &NodeId| matched(&metrics, *node).is_some_and(|matched| matched + SMALL_LAG >= last);
        let voters = metrics.membership_config.voter_ids().filter(|node| *node != metrics.id);
        voters.filter(up_to_date).collect()
    }

    /// True if every member knows that these are all: then one that is not among them may forget the group.
    pub fn is_settled(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let is_committed = metrics.committed_membership_config == *membership;
        let changed = membership.log_id().map_or(0, |changed| changed.index);
        let knows =
            |node: &NodeId| *node == metrics.id || matched(&metrics, *node).is_some_and(|matched| matched >= changed);
        is_committed && membership.get_joint_config().len() == 1 && membership.nodes().all(|(node, _)| knows(node))
    }

    /// Makes `voters` the voters, and `learners` those who only follow; one that is new first catches up. Both sets of voters decide
    /// until the change is committed (joint consensus).
    pub async fn change_members(
        &self,
        voters: &BTreeSet<NodeId>,
        learners: &BTreeSet<NodeId>,
    ) -> Result<(), MembershipError> {
        let failed = |error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>| MembershipError(error.to_string());
        debug_assert!(!voters.is_empty(), "a group without voters never commits again");
        debug_assert!(voters.is_disjoint(learners), "a node both votes and only follows");
        let _one_at_a_time = self.changing.lock().await;
        let wanted: BTreeSet<NodeId> = voters.union(learners).copied().collect();
        let present = self.members();

        // New members follow the log first, so that the quorum never waits for them.
        for node in wanted.difference(&present) {
            self.raft.add_learner(*node, BasicNode::default(), false).await.map_err(failed)?;
        }

        self.followed_by(voters.difference(&self.voters()).copied().collect()).await?;
        if self.voters() != *voters {
            self.raft.change_membership(ChangeMembers::ReplaceAllVoters(voters.clone()), true).await.map_err(failed)?;
        }

        let gone: BTreeSet<NodeId> = self.members().difference(&wanted).copied().collect();
        if !gone.is_empty() {
            self.raft.change_membership(ChangeMembers::RemoveNodes(gone), true).await.map_err(failed)?;
        }

        Ok(())
    }

    /// Waits until these nodes have all that is in the log now. One that has not is no voter yet: it may not even keep the group, and if
    /// as many as make a quorum do not, nothing is ever committed again. (Openraft's own wait counts a short log as caught up.)
    async fn followed_by(&self, nodes: Vec<NodeId>) -> Result<(), MembershipError> {
        let reached = self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        let follows = |metrics: &RaftMetrics<TypeConfig>, node: NodeId| {
            node == metrics.id || matched(metrics, node).is_some_and(|matched| matched >= reached)
        };
        let is_over = |metrics: &RaftMetrics<TypeConfig>| {
            metrics.replication.is_none() || nodes.iter().all(|node| follows(metrics, *node))
        };
        let waited = self.raft.wait(Some(CATCH_UP)).metrics(is_over, "new voters catch up").await;
        let metrics = waited.map_err(|error| MembershipError(error.to_string()))?;
        let lead_on = metrics.replication.is_some();
        if lead_on { Ok(()) } else { Err(MembershipError("this node leads the group no longer".to_owned())) }
    }
}

/// Up to which index a follower is known to have the log of the leader whose metrics these are.
fn matched(metrics: &RaftMetrics<TypeConfig>, follower: NodeId) -> Option<u64> {
    let matched = metrics.replication.as_ref()?.get(&follower)?.as_ref()?;
    Some(matched.index)
}
