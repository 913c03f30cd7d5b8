//! Proposes commands to the metadata group.

use std::time::Duration;

use tollgate_metadata::change::ChangeFailure;
use tollgate_metadata::state::{Applied, Command};
use tollgate_peers::groups::MetaGroup;
use tollgate_raft::{LeaderId, ProposeError};

/// Timeout for a change to commit and take effect on every node. It covers the leases of two failovers.
pub(crate) const CHANGE_DEADLINE: Duration = Duration::from_secs(10);

/// Proposes a command. Fails unless this node is the metadata leader.
pub(crate) async fn propose(group: &MetaGroup, command: Command) -> Result<Applied, ChangeFailure> {
    let leadership: LeaderId = group.leadership().ok_or(ChangeFailure::NotLeader)?;
    match group.propose(leadership, &command).await {
        Ok(applied) => Ok(applied),
        Err(ProposeError::NotLeader) => Err(ChangeFailure::NotLeader),
        Err(ProposeError::Unreadable) => Err(ChangeFailure::UpgradePending),
        Err(ProposeError::Stopped(reason)) => {
            tracing::error!(reason, "metadata group stopped");
            Err(ChangeFailure::GroupStopped)
        }
    }
}
