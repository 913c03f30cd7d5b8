//! Why a group does not start, take a command or change its members.

use std::io;

use tollgate_storage::GroupId;

/// Why a group could not start.
#[derive(Debug, thiserror::Error)]
pub enum GroupStartError {
    /// Its data cannot be read.
    #[error("the log or the state of group {group} cannot be read: {source}")]
    Storage {
        /// The group.
        group: GroupId,
        /// Why.
        source: io::Error,
    },
    /// Its log was purged up to a snapshot that is not there.
    #[error(
        "the snapshot of group {group} is lost and its log begins only at {first}: what came before cannot be rebuilt"
    )]
    SnapshotLost {
        /// The group.
        group: GroupId,
        /// First entry of its log.
        first: u64,
    },
    /// Openraft does not start.
    #[error("group {group}: {reason}")]
    Raft {
        /// The group.
        group: GroupId,
        /// Why.
        reason: String,
    },
}

/// Why a proposal was not committed, or is not known to be.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// The leadership that it was proposed under has ended.
    #[error("this node does not lead the group, or no longer as it did")]
    NotLeader,
    /// The group has stopped for good.
    #[error("the group has stopped: {0}")]
    Stopped(String),
}

/// Why the members of a group were not changed.
#[derive(Debug, thiserror::Error)]
#[error("the members of the group were not changed: {0}")]
pub struct MembershipError(pub(crate) String);
