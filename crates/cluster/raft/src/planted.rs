//! Mistakes in how a group uses its disk, or openraft.

tollgate_planted_bugs::planted! {
    /// A vote is told before it is durable.
    VoteNotSynced = "vote-not-synced",
    /// The log is never synced.
    LogNotSynced = "log-not-synced",
    /// Entries are acknowledged while their sync is under way.
    AcknowledgedBeforeSync = "acknowledged-before-sync",
    /// Openraft's default: a leader that restarts is leader again.
    LeaderRestored = "leader-restored",
    /// The log is written to without asking whether the disk's queue has room.
    FullDiskIsFatal = "full-disk-is-fatal",
    /// The log is cut behind records that are not durable yet.
    RecordsNotSynced = "records-not-synced",
    /// The last entry of a log is taken for an unfinished write.
    LastRecordDropped = "last-record-dropped",
    /// Entries are acknowledged although the disk has failed.
    FailedSyncAcknowledged = "failed-sync-acknowledged",
    /// A group that a failed disk has stopped is not reported, so nobody restarts its node.
    FailedGroupUntold = "failed-group-untold",
    /// A snapshot that cannot be read is taken for none.
    UnreadableSnapshotIsNone = "unreadable-snapshot-is-none",
    /// A log whose end cannot be read is taken for empty.
    UnreadableLogIsEmpty = "unreadable-log-is-empty",
    /// The position in the log is not written down with what the entries change.
    PositionForgotten = "position-forgotten",
    /// A replacement node acts on the memberships of the previous holder of its number.
    NodeIdReused = "node-id-reused",
}

impl Planted {
    /// The result, without its error if this mistake is made.
    pub(crate) fn swallow<T: Default, E>(self, result: Result<T, E>) -> Result<T, E> {
        if self.is_made() { Ok(result.unwrap_or_default()) } else { result }
    }
}
