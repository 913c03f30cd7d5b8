//! Schedules the reclaiming of log files after a burst of writes.
//!
//! Files are usually reclaimed as the log grows. The entries of a burst are purged only after it has ended, so a log
//! that stops growing would keep them.

use std::time::Duration;

/// The interval between checks. Groups take their snapshots and purge their logs within it.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);

/// A log is quiet if it grows by less than this between two checks.
const QUIET_BYTES: u64 = 256 << 10;

/// Reclaims after each burst. raft-engine considers only the older files each time, and it asks a group twice to purge
/// its entries before it rewrites them.
const RECLAIMS: u32 = 4;

/// The reclaims that are left after the last burst.
#[derive(Debug, Default)]
pub(super) struct Settling {
    reclaims_left: u32,
    /// The time of the next check, from the writer's start.
    next_check: Duration,
    recent_bytes: u64,
}

impl Settling {
    pub(super) fn note_write(&mut self, bytes: u64) {
        self.recent_bytes += bytes;
    }

    pub(super) fn note_burst(&mut self) {
        self.reclaims_left = RECLAIMS;
    }

    /// Returns whether the writer must wake up for a check.
    pub(super) fn is_pending(&self) -> bool {
        self.reclaims_left > 0
    }

    /// Returns whether to reclaim now, and counts that reclaim as done.
    pub(super) fn take_due(&mut self, now: Duration) -> bool {
        if !self.is_pending() || now < self.next_check {
            return false;
        }
        self.next_check = now + INTERVAL;
        let is_quiet = std::mem::take(&mut self.recent_bytes) < QUIET_BYTES;
        self.reclaims_left -= u32::from(is_quiet);
        is_quiet
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_followed_by_a_few_reclaims_once_the_log_is_quiet() {
        let mut settling = Settling::default();
        assert!(!settling.take_due(Duration::ZERO));
        settling.note_burst();
        let is_due = |second: &u64| {
            settling.note_write(if *second < 5 { 1 << 20 } else { 100 });
            settling.take_due(Duration::from_secs(*second))
        };
        assert_eq!((0..60).filter(is_due).collect::<Vec<_>>(), [6, 8, 10, 12]);
    }
}
