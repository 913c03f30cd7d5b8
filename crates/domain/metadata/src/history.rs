//! What has happened to a cluster since its creation.

use serde::{Deserialize, Serialize};

/// The largest replication factor.
pub const MAX_REPLICATION: u32 = 7;

/// Additions to a cluster's [`Identity`](crate::state::Identity), which never changes.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct History {
    /// The replication factor, if an operator has changed it.
    pub replication: Option<u32>,
    /// The ID of the cluster from whose data directories or backup this one was recovered.
    pub predecessor: Option<u128>,
    /// When the latest complete full backup began, in Unix milliseconds.
    pub last_backup_ms: Option<i64>,
}
