//! Sets disk space aside for the stores, so that a full disk can still commit the deletion that frees it.
//!
//! The space belongs to a file without a name. No copy of the directory contains it, and it is released when the
//! process ends, so a node can restart on a full disk.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::FallocateFlags;

use crate::StorageHealth;

/// The size of the reserve. It is an eighth of a smaller disk.
const MAX_BYTES: u64 = 64 << 20;

/// The reserve is allocated once less than this is free, so that a large disk does not pay for it.
const NEEDED_BELOW_BYTES: u64 = 1 << 30;

/// The bytes released for each write that finds the disk full.
const STEP_BYTES: u64 = 1 << 20;

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    pub(super) total_bytes: u64,
    pub(super) free_bytes: u64,
}

impl Space {
    /// Measures the file system of `path`. Returns `None` if it reports no size.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Some(Self { total_bytes: bytes(disk.f_blocks), free_bytes: bytes(disk.f_bavail) })
    }

    fn reserve_bytes(self) -> u64 {
        MAX_BYTES.min(self.total_bytes / 8)
    }

    /// The free space below which the disk is full, although its reserve is complete.
    fn margin_bytes(self) -> u64 {
        STEP_BYTES.min(self.reserve_bytes() / 4)
    }

    /// Returns whether the disk is full, given the bytes in the reserve. A full disk needs twice the margin to recover.
    fn is_full(self, held_bytes: u64, was_full: bool) -> bool {
        let margin_bytes = self.margin_bytes() * if was_full { 2 } else { 1 };
        self.free_bytes.saturating_add(held_bytes) < self.reserve_bytes() + margin_bytes
    }
}

/// The reserve of one data directory. Only storage threads use it, because its lock is held during disk I/O.
#[derive(Debug)]
pub(super) struct Reserve {
    directory: PathBuf,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    file: Option<File>,
    bytes: u64,
    /// Whether a write may still be waiting to use released space.
    was_drawn: bool,
    is_full: bool,
}

impl Reserve {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), held: Mutex::default() }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.held.lock().bytes
    }

    /// Releases some space. Returns `false` if none is left.
    pub(super) fn draw(&self) -> bool {
        let mut held = self.held.lock();
        let left = held.bytes.saturating_sub(STEP_BYTES);
        let is_released = held.bytes > 0 && held.file.as_ref().is_some_and(|file| file.set_len(left).is_ok());
        if is_released {
            (held.bytes, held.was_drawn) = (left, true);
        }
        is_released
    }

    /// Takes free space until the reserve is complete. A file system that cannot allocate in advance has no reserve.
    pub(super) fn refill(&self) {
        let Some(space) = Space::of(&self.directory).filter(|space| space.free_bytes < NEEDED_BELOW_BYTES) else {
            return;
        };
        let mut held = self.held.lock();
        let missing = space.reserve_bytes().saturating_sub(held.bytes);
        let added = missing.min(space.free_bytes.saturating_sub(space.margin_bytes()));
        if !std::mem::take(&mut held.was_drawn)
            && added > 0
            && let Err(error) = held.grow(&self.directory, added)
        {
            tracing::debug!(%error, "failed to reserve disk space");
        }
    }

    /// Measures the disk, and passes its health to `report`. Concurrent measurements are reported in order.
    pub(super) fn check(&self, report: impl FnOnce(StorageHealth)) {
        let mut held = self.held.lock();
        held.is_full = Space::of(&self.directory).is_some_and(|space| space.is_full(held.bytes, held.is_full));
        let full = || StorageHealth::Full { reason: "no space is left beyond the node's reserve".to_owned() };
        report(if held.is_full { full() } else { StorageHealth::Healthy });
    }
}

impl Held {
    fn grow(&mut self, directory: &Path, added: u64) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => {
                let path = directory.join("reserve");
                let file = File::create(&path)?;
                fs::remove_file(path)?;
                none.insert(file)
            }
        };
        if let Err(error) = rustix::fs::fallocate(&*file, FallocateFlags::empty(), self.bytes, added) {
            // A failed allocation may keep some of its blocks.
            file.set_len(self.bytes)?;
            return Err(error.into());
        }
        self.bytes += added;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_once_little_more_than_its_reserve_is_left() {
        for (total_mib, free_mib, held_mib, was_full, expected) in [
            (10_000, 5_000, 0, false, false),
            (10_000, 60, 0, false, true),
            (10_000, 0, 64, false, true),
            (10_000, 1, 64, false, false),
            (10_000, 1, 64, true, true),
            (10_000, 66, 0, true, false),
            (64, 4, 8, true, false),
            (64, 4, 4, false, true),
        ] {
            let space = Space { total_bytes: total_mib << 20, free_bytes: free_mib << 20 };
            assert_eq!(space.is_full(held_mib << 20, was_full), expected, "{space:?}, {held_mib}, {was_full}");
        }
    }
}
