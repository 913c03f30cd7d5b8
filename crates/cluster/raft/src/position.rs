//! How far a state has followed its log.

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use crate::type_config::{EntryContent, LogId, SnapshotMeta, StoredMembership};

/// The last applied entry, and the membership at that entry.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Position {
    /// `None` before the first entry.
    pub applied: Option<LogId>,
    /// The latest applied membership.
    pub membership: StoredMembership,
}

impl Position {
    /// Returns the index of the first entry that is not applied.
    pub(crate) fn next_index(&self) -> u64 {
        self.applied.map_or(0, |applied| applied.index + 1)
    }

    /// Moves past the next entry of the log.
    pub fn advance(&mut self, log_id: LogId, content: &EntryContent) {
        debug_assert!(self.applied.is_none_or(|applied| applied < log_id), "{log_id} is applied twice");
        debug_assert!(self.next_index() == log_id.index, "{log_id} is applied after {:?}", self.applied);
        self.applied = Some(log_id);
        if let EntryPayload::Membership(membership) = content {
            self.membership = StoredMembership::new(Some(log_id), membership.clone());
        }
    }

    /// Describes a snapshot at this position.
    pub fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }
}
