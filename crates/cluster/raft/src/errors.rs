//! Errors from starting a group, proposing a command or changing membership.

use std::io;

use tollgate_storage::GroupId;

/// An error from starting a group.
#[derive(Debug, thiserror::Error)]
pub enum GroupStartError {
    /// The group's data cannot be read.
    #[error("failed to read the log or state of group {group}: {source}")]
    Storage {
        /// The group.
        group: GroupId,
        /// The underlying error.
        source: io::Error,
    },
    /// The log was purged up to a snapshot that is missing.
    #[error("cannot recover group {group}: its snapshot is lost and its log starts at index {first}")]
    SnapshotLost {
        /// The group.
        group: GroupId,
        /// The first index in the log.
        first: u64,
    },
    /// Openraft failed to start.
    #[error("failed to start group {group}: {reason}")]
    Raft {
        /// The group.
        group: GroupId,
        /// The error from openraft.
        reason: String,
    },
}

/// An error from a proposal. The command may still have been committed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// The leadership under which the command was proposed has ended.
    #[error("this node is not the group's leader, or its term has changed")]
    NotLeader,
    /// The group has stopped permanently.
    #[error("the group has stopped: {0}")]
    Stopped(String),
    /// The command was not proposed, because some replica could not read it.
    #[error("not every replica can read the command")]
    Unreadable,
}

/// An error from changing a group's membership.
#[derive(Debug, thiserror::Error)]
#[error("failed to change group membership: {0}")]
pub struct MembershipError(pub(crate) String);
