//! Commits metadata changes on the metadata leader.
//!
//! Changes of limits and tokens run one at a time, in arrival order. Membership changes bypass that queue.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_metadata::change::ChangeFailure;
use tollgate_metadata::condition::Unchanged;
use tollgate_metadata::state::{Applied, Change, Command};
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::messaging::client::Peers;
use tollgate_peers::messaging::routes::Routes;

use super::MetaActorState;
use crate::metadata::granted_leases::GrantedLeases;
use crate::metadata::msg::{ChangeReply, MetaMsg, Proposal};
use crate::metadata::propose::{CHANGE_DEADLINE, propose};

/// Maximum queued changes. Further changes are rejected immediately.
const MAX_QUEUED_CHANGES: usize = 256;

/// Maximum time that a limit change waits for shard failovers: an election plus the usual horizon.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(4);

impl MetaActorState {
    pub(super) fn change(&mut self, proposal: Proposal, reply: ChangeReply) {
        let Some(leadership) = self.group.leadership() else {
            drop(reply.send(Err(ChangeFailure::NotLeader)));
            return;
        };

        self.granted.table().lead(leadership, Instant::now());
        if !proposal.change.affects_decisions() {
            // Do not queue membership changes: a limit change ahead of them may be waiting for those nodes.
            let (group, Proposal { id, change, .. }) = (Arc::clone(&self.group), proposal);
            let (peers, gate) = (Arc::clone(&self.peers), Arc::clone(&self.version_gate));
            tokio::spawn(async move { drop(reply.send(gate.commit(&group, &peers, id, change).await)) });
        } else if self.queued_changes.len() >= MAX_QUEUED_CHANGES {
            drop(reply.send(Err(ChangeFailure::TooManyWaiting)));
        } else {
            self.queued_changes.push_back((proposal, reply));
            self.start_next();
        }
    }

    pub(super) fn changed(&mut self) {
        debug_assert!(self.is_changing, "a change has ended that was not begun");
        self.is_changing = false;
        self.start_next();
    }

    fn start_next(&mut self) {
        if self.is_changing {
            return;
        }

        let Some((Proposal { id, change, condition }, reply)) = self.queued_changes.pop_front() else { return };
        self.is_changing = true;
        let (group, granted, myself) = (Arc::clone(&self.group), Arc::clone(&self.granted), self.myself.clone());
        let (routes, peers) = (Arc::clone(&self.routes), Arc::clone(&self.peers));
        tokio::spawn(async move {
            let done = async {
                let command = Command::Change(id, prepare(&group, &routes, &peers, change).await?);
                let is_outdated = |condition: &Unchanged| {
                    group.state().read(|state| !state.has_applied_change(id) && !condition.holds(state))
                };
                if condition.as_deref().is_some_and(is_outdated) {
                    return Ok(Applied::Superseded);
                }
                let result = tokio::time::timeout(CHANGE_DEADLINE, commit_and_enforce(&group, &granted, command)).await;
                result.unwrap_or(Err(ChangeFailure::NotEverywhere))
            };
            drop(reply.send(done.await));
            drop(myself.cast(MetaMsg::Changed));
        });
    }
}

/// Adapts a change to the current limits, and waits until it can be proposed.
async fn prepare(
    group: &MetaGroup,
    routes: &Routes,
    peers: &Peers,
    mut change: Change,
) -> Result<Change, ChangeFailure> {
    // A leader that was just elected may not have applied the last change of its predecessor.
    let caught_up = group.caught_up(group.leadership().ok_or(ChangeFailure::NotLeader)?);
    tokio::time::timeout(CHANGE_DEADLINE, caught_up).await.map_err(|_| ChangeFailure::NotLeader)?;
    group.state().read(|state| state.keep_buckets(&mut change));

    // Delay an algorithm change until shards have recovered from failover. Otherwise bucket state would be lost, and a
    // slower rate would magnify the failover loss. The timeout keeps a leaderless shard from blocking changes.
    if group.state().read(|state| state.reshapes(&change)) {
        drop(tokio::time::timeout(RECOVERY_DEADLINE, routes.until_recovered(|node| peers.is_alive(node))).await);
    }
    Ok(change)
}

/// Commits a limit or token change, and waits until no node enforces an older version.
async fn commit_and_enforce(
    group: &MetaGroup,
    granted: &GrantedLeases,
    change: Command,
) -> Result<Applied, ChangeFailure> {
    let applied = propose(group, change).await?;
    let version = group.state().read(|state| state.version());
    granted.wait_until_enforced(group, version).await;
    Ok(applied)
}
