//! What a node knows about earlier full backups: those that the cluster has recorded, and its own last attempt.

use tollgate_backup::MAX_EARLIER;
use tollgate_metadata::audit::AuditEvent;

use crate::Node;

/// A full backup that this node was asked for, and that may not have been stored.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct BackupAttempt {
    /// When it began, in Unix milliseconds.
    pub at_ms: i64,
    /// Why the node failed. `None` if the client left early, or has not reported that it stored the file.
    pub error: Option<String>,
}

impl Node {
    /// Returns when the latest recorded full backups began, in Unix milliseconds and newest first.
    pub fn recorded_backups(&self) -> Vec<i64> {
        let mut times = Vec::from_iter(self.history().last_backup_ms);
        self.read_audit(|entries| {
            times.extend(entries.filter_map(|entry| match entry.event {
                AuditEvent::FullBackup(taken_ms) => Some(taken_ms),
                AuditEvent::Recovered { backup_ms, .. } => backup_ms,
                _ => None,
            }));
        });
        times.sort_unstable_by(|one, other| other.cmp(one));
        times.dedup();
        times.truncate(MAX_EARLIER);
        times
    }

    /// Returns when the cluster made its first audited change, unless that is evicted or the record of a backup.
    pub(super) fn first_change_ms(&self) -> Option<i64> {
        self.read_audit(|entries| {
            let first = entries.next().filter(|entry| entry.number == 1)?;
            (!matches!(first.event, AuditEvent::FullBackup(_))).then_some(first.at_ms)
        })
    }

    /// Returns the last attempt since this node started, unless the cluster has recorded that backup or a later one.
    pub fn unfinished_backup(&self) -> Option<BackupAttempt> {
        let attempt = self.backup_attempt().lock().clone()?;
        self.recorded_backups().first().is_none_or(|latest_ms| *latest_ms < attempt.at_ms).then_some(attempt)
    }

    /// Remembers that a full backup could not start.
    pub fn note_failed_backup(&self, error: &str) {
        let at_ms = self.agreed_wall_ms().unwrap_or_else(|| self.wall_ms());
        *self.backup_attempt().lock() = Some(BackupAttempt { at_ms, error: Some(error.to_owned()) });
    }
}
