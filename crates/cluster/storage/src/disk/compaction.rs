//! Decides when a file of records returns its free pages to the file system.
//!
//! redb reuses free pages, but truncates a file only if they lie at its end. Compaction moves the used pages to the
//! start, so it needs almost no free disk space. The group can neither change nor read its records meanwhile.

use std::time::Duration;

use super::reserve::Space;
use crate::StorageHealth;

/// The interval between checks while a compaction may be due.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// A group with more records than this would pause for too long. Its replicas pause together, so leases could expire.
const MAX_LIVE_BYTES: u64 = 256 << 20;

/// On a tight disk, a larger group is compacted once it has lost this many times the records that it still has.
const MIN_GAIN_FACTOR: u64 = 4;

/// The delay before such a group is checked again.
const LARGE_FILE_DELAY: Duration = Duration::from_secs(60);

/// Less free space is not worth a compaction.
const MIN_FREE_BYTES: u64 = 1 << 20;

/// An attempt is followed by a delay of this many times its duration, which bounds the share of time that they take.
const DELAY_FACTOR: u32 = 10;

/// How urgently a disk needs space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pressure {
    Low,
    /// The disk is over 80% full. The `disk_full` alert clears at 85%.
    Tight,
    /// Only the reserve is left, so the node accepts no uploads and starts no messages.
    Full,
}

/// The size of a file, and the state of its disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileUsage {
    /// The bytes that the file occupies on the disk.
    pub(super) bytes: u64,
    pressure: Pressure,
}

impl FileUsage {
    pub(super) fn new(bytes: u64, space: Option<Space>, health: &StorageHealth) -> Self {
        let pressure = match (health, space) {
            (StorageHealth::Full { .. }, _) => Pressure::Full,
            (_, Some(space)) if space.free_bytes < space.total_bytes / 5 => Pressure::Tight,
            _ => Pressure::Low,
        };
        Self { bytes, pressure }
    }

    /// Returns whether this many free bytes are worth a compaction.
    pub(super) fn is_worth(self, free_bytes: u64) -> bool {
        free_bytes >= MIN_FREE_BYTES.max(self.bytes / if self.pressure == Pressure::Low { 8 } else { 64 })
    }
}

/// Tracks the removals from a file, because measuring its free pages takes a scan.
#[derive(Debug)]
pub(super) struct CompactionSchedule {
    /// The removed bytes that later insertions have not reused. It starts at the file's size.
    removed_bytes: u64,
    /// That number at the last check.
    checked_bytes: u64,
    /// Like `removed_bytes`, but starts at 0, so it is certain.
    observed_bytes: u64,
    /// The records have at least this many bytes.
    min_live_bytes: u64,
    /// The time of the next check, from the thread's start.
    next_check: Duration,
}

impl CompactionSchedule {
    /// Starts the schedule of a file with this size, any part of which may be free.
    pub(super) fn new(file_bytes: u64) -> Self {
        Self {
            removed_bytes: file_bytes,
            checked_bytes: 0,
            observed_bytes: 0,
            min_live_bytes: 0,
            next_check: Duration::ZERO,
        }
    }

    pub(super) fn note_change(&mut self, inserted_bytes: u64, removed_bytes: u64) {
        self.removed_bytes = (self.removed_bytes + removed_bytes).saturating_sub(inserted_bytes);
        self.observed_bytes = (self.observed_bytes + removed_bytes).saturating_sub(inserted_bytes);
        self.min_live_bytes = (self.min_live_bytes + inserted_bytes).saturating_sub(removed_bytes);
    }

    /// Returns the most records that a compaction may scan and move, in bytes.
    pub(super) fn max_live_bytes(&self, usage: FileUsage) -> u64 {
        match usage.pressure {
            Pressure::Low => MAX_LIVE_BYTES,
            Pressure::Tight => MAX_LIVE_BYTES.max(self.observed_bytes / MIN_GAIN_FACTOR),
            Pressure::Full => u64::MAX,
        }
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
        let is_worth = usage.is_worth(2 * self.removed_bytes) && self.min_live_bytes <= self.max_live_bytes(usage);
        (recent_bytes <= self.removed_bytes / 16 && is_worth).then_some(usage)
    }

    /// Records that the file has no free pages worth a compaction.
    pub(super) fn note_compact(&mut self) {
        *self = Self { next_check: self.next_check, ..Self::new(0) };
    }

    /// Records that the file has over `max_live_bytes` of records. That takes a scan, so it is not repeated soon.
    pub(super) fn postpone(&mut self, now: Duration, max_live_bytes: u64) {
        self.min_live_bytes = max_live_bytes + 1;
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
    fn first_due(file_mib: u64, pressure: Pressure, changes: &[(u64, u64)]) -> Option<usize> {
        let mut schedule = CompactionSchedule::new(0);
        (0..60).find(|second| {
            let (inserted, removed) = changes.get(*second).copied().unwrap_or_default();
            schedule.note_change(inserted * MIB, removed * MIB);
            let usage = FileUsage { bytes: file_mib * MIB, pressure };
            schedule.due(Duration::from_secs(*second as u64), || usage).is_some()
        })
    }

    #[test]
    fn a_compaction_follows_a_deletion_that_frees_enough() {
        assert_eq!(first_due(150, Pressure::Low, &[(0, 50), (0, 50)]), Some(2));
        assert_eq!(first_due(150, Pressure::Low, &[(0, 2); 60]), Some(15), "a deletion that never ends");
        assert_eq!(first_due(150, Pressure::Low, &[(5, 5); 60]), None, "new records reuse the pages");
        assert_eq!(first_due(150, Pressure::Low, &[(0, 5)]), None);
        assert_eq!(first_due(150, Pressure::Tight, &[(0, 5)]), Some(1));
    }

    #[test]
    fn a_large_group_pauses_only_for_a_full_disk_or_a_large_gain() {
        let disk = |free_mib: u64| Some(Space { total_bytes: 100_000 * MIB, free_bytes: free_mib * MIB });
        let (healthy, full) = (StorageHealth::Healthy, StorageHealth::Full { reason: String::new() });
        for (claim, free_mib, health, removed_mib, expected) in [
            ("a start on a tight disk", 10_000, &healthy, 0, MAX_LIVE_BYTES),
            ("a small deletion on a tight disk", 10_000, &healthy, 1_000, MAX_LIVE_BYTES),
            ("a large deletion on a tight disk", 10_000, &healthy, 8_000, 2_000 * MIB),
            ("a large deletion on a roomy disk", 50_000, &healthy, 8_000, MAX_LIVE_BYTES),
            ("a full disk", 0, &full, 0, u64::MAX),
        ] {
            let mut schedule = CompactionSchedule::new(10_000 * MIB);
            schedule.note_change(0, removed_mib * MIB);
            let usage = FileUsage::new(10_000 * MIB, disk(free_mib), health);
            assert_eq!(schedule.max_live_bytes(usage), expected, "{claim}");
        }
    }

    #[test]
    fn a_large_group_is_not_scanned_again_until_it_shrinks_or_the_disk_fills() {
        for (pressure, removed, expected) in
            [(Pressure::Tight, 0, false), (Pressure::Tight, MIB, true), (Pressure::Full, 0, true)]
        {
            let mut schedule = CompactionSchedule::new(10_000 * MIB);
            schedule.postpone(Duration::ZERO, MAX_LIVE_BYTES);
            schedule.note_change(0, removed);
            let usage = FileUsage { bytes: 10_000 * MIB, pressure };
            let is_due = (0..600).any(|second| schedule.due(Duration::from_secs(second), || usage).is_some());
            assert_eq!(is_due, expected, "{pressure:?}, {removed}");
        }
    }
}
