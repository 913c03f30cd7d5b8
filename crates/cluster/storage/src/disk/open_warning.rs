//! Non-fatal problems found when opening a data directory.

use std::path::PathBuf;

use thiserror::Error;

use crate::GroupId;

/// A problem that did not prevent the storage from opening. `Display` formats it for operators.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum OpenWarning {
    /// The last write was not finished when the process or machine stopped. It was never acknowledged.
    #[error("{}: removed {bytes} bytes at offset {offset}, left by a write that never finished", file.display())]
    UnfinishedWrite {
        /// The log file.
        file: PathBuf,
        /// Where the unfinished write began.
        offset: u64,
        /// Number of bytes that were removed.
        bytes: u64,
    },

    /// The snapshots could not be opened and were moved aside; the storage started with none.
    #[error("the snapshots could not be opened ({reason}); they were moved to {}", moved_to.display())]
    SnapshotsMovedAside {
        /// The new location of the snapshots.
        moved_to: PathBuf,
        /// The error from opening them.
        reason: String,
    },

    /// The log records a snapshot for this group, but the stored snapshot is missing or stale.
    #[error("group {group}: the latest snapshot is lost")]
    SnapshotLost {
        /// The affected group. It must not vote based on its local state unless it has its complete log.
        group: GroupId,
    },
}
