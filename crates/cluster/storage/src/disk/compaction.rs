//! Decides when a file of records returns its free pages to the file system.
//!
//! redb reuses free pages, but truncates a file only if they lie at its end. Compaction moves the used pages to the
//! start, so it needs almost no free disk space. The group can neither change nor read its records meanwhile.

use std::time::Duration;

use super::reserve::Space;

/// The interval between checks while a compaction may be due.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// A group with more records than this would pause for too long, unless the disk is nearly full.
pub(super) const MAX_LIVE_BYTES: u64 = 256 << 20;

/// The delay before such a group is checked again.
const LARGE_FILE_DELAY: Duration = Duration::from_secs(60);

/// Less free space is not worth a compaction.
const MIN_FREE_BYTES: u64 = 1 << 20;

/// An attempt is followed by a delay of this many times its duration, which bounds the share of time that they take.
const DELAY_FACTOR: u32 = 10;

/// The size of a file, and the state of its disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileUsage {
    /// The bytes that the file occupies on the disk.
    pub(super) bytes: u64,
    /// Whether the disk is over 80% full. The `disk_full` alert clears at 85%.
    pub(super) is_disk_tight: bool,
}

impl FileUsage {
    pub(super) fn new(bytes: u64, space: Option<Space>) -> Self {
        Self { bytes, is_disk_tight: space.is_some_and(|space| space.free_bytes < space.total_bytes / 5) }
    }

    /// Returns whether this many free bytes are worth a compaction.
    pub(super) fn is_worth(self, free_bytes: u64) -> bool {
        free_bytes >= MIN_FREE_BYTES.max(self.bytes / if self.is_disk_tight { 64 } else { 8 })
    }
}

/// Tracks the removals from a file, because measuring its free pages takes a scan.
#[derive(Debug)]
pub(super) struct CompactionSchedule {
    /// The removed bytes that later insertions have not reused.
    removed_bytes: u64,
    /// That number at the last check.
    checked_bytes: u64,
    /// The time of the next check, from the thread's start.
    next_check: Duration,
}

impl CompactionSchedule {
    /// Starts the schedule of a file with this size, any part of which may be free.
    pub(super) fn new(file_bytes: u64) -> Self {
        Self { removed_bytes: file_bytes, checked_bytes: 0, next_check: Duration::ZERO }
    }

    pub(super) fn note_change(&mut self, inserted_bytes: u64, removed_bytes: u64) {
        self.removed_bytes = (self.removed_bytes + removed_bytes).saturating_sub(inserted_bytes);
    }

    /// Returns whether the thread must wake up for a check.
    pub(super) fn is_pending(&self) -> bool {
        self.removed_bytes >= MIN_FREE_BYTES
    }

    /// Returns the file's usage if an attempt is due. A deletion takes many changes, so this waits until it slows down.
    pub(super) fn due(&mut self, now: Duration, measure: impl FnOnce() -> FileUsage) -> Option<FileUsage> {
        if !self.is_pending() || now < self.next_check {
            return None;
        }
        self.next_check = now + INTERVAL;
        let recent_bytes =
            self.removed_bytes.saturating_sub(std::mem::replace(&mut self.checked_bytes, self.removed_bytes));
        let usage = measure();

        // Pages are about half full, so they free twice the bytes of their records.
        (recent_bytes <= self.removed_bytes / 16 && usage.is_worth(2 * self.removed_bytes)).then_some(usage)
    }

    /// Records that the file has no free pages worth a compaction.
    pub(super) fn note_compact(&mut self) {
        (self.removed_bytes, self.checked_bytes) = (0, 0);
    }

    /// Records that the file has too many records. Finding that out takes a scan, so it is not repeated soon.
    pub(super) fn postpone(&mut self, now: Duration) {
        self.next_check = now + LARGE_FILE_DELAY;
    }

    /// Delays the next attempt, given when the last one started and ended.
    pub(super) fn rest(&mut self, started: Duration, now: Duration) {
        self.next_check = self.next_check.max(now + (now - started) * DELAY_FACTOR);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns the first second at which an attempt is due, given the MiB inserted and removed in each second.
    fn first_due(file_mib: u64, is_disk_tight: bool, changes: &[(u64, u64)]) -> Option<usize> {
        let mut schedule = CompactionSchedule::new(0);
        (0..60).find(|second| {
            let (inserted, removed) = changes.get(*second).copied().unwrap_or_default();
            schedule.note_change(inserted * MIB, removed * MIB);
            let usage = FileUsage { bytes: file_mib * MIB, is_disk_tight };
            schedule.due(Duration::from_secs(*second as u64), || usage).is_some()
        })
    }

    #[test]
    fn a_compaction_follows_a_deletion_that_frees_enough() {
        assert_eq!(first_due(150, false, &[(0, 50), (0, 50)]), Some(2));
        assert_eq!(first_due(150, false, &[(0, 2); 60]), Some(15), "a deletion that never ends");
        assert_eq!(first_due(150, false, &[(5, 5); 60]), None, "new records reuse the pages");
        assert_eq!(first_due(150, false, &[(0, 5)]), None);
        assert_eq!(first_due(150, true, &[(0, 5)]), Some(1));
    }
}
