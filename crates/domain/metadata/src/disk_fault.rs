//! The reasons why the replicas of a reachable node count towards no quorum.

use serde::{Deserialize, Serialize};

/// Why a node may be unable to store the next log entry. Nodes exchange it, so a new variant goes last.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum DiskFault {
    /// The disk has no space. The fault ends when it has some again.
    #[error("the disk is full: {0}")]
    Full(String),
    /// The disk has failed, or the data directory was deleted. The fault lasts until a restart.
    #[error("the disk has failed: {0}")]
    Failed(String),
    /// A write has been waiting for seconds.
    #[error("the disk hangs: a write has not completed for seconds")]
    Stalled,
}
