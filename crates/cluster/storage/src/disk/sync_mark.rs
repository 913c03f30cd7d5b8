//! Stores the number of synced log records outside the log.
//!
//! The mark distinguishes a log that lost acknowledged records from one whose last write was interrupted. It is written
//! after each record is synced and before it is acknowledged, so it is never ahead of the log. The mark is not synced
//! each time, because that would double the cost of a commit. After a power loss, it reflects the kernel's last
//! writeback.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The mark's size: the record count, followed by its complement as a checksum.
const MARK_BYTES: usize = 16;

/// The open file of the mark.
#[derive(Debug)]
pub(super) struct SyncMark(File);

impl SyncMark {
    /// Opens or creates the file, and returns its record count. A missing or torn count reads as 0.
    pub(super) fn open(path: &Path) -> io::Result<(Self, u64)> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut bytes = [0; MARK_BYTES];
        let read = file.read_at(&mut bytes, 0)?;
        let records = u128::from_le_bytes(bytes) as u64;
        Ok((Self(file), if bytes[..read] == encode(records) { records } else { 0 }))
    }

    /// Stores the number of synced records. A failure is not fatal, because a stale mark only weakens loss detection.
    pub(super) fn set(&self, records: u64) {
        if let Err(error) = self.0.write_all_at(&encode(records), 0) {
            tracing::debug!(%error, "failed to write count of synced log records");
        }
    }
}

fn encode(records: u64) -> [u8; MARK_BYTES] {
    (u128::from(!records) << 64 | u128::from(records)).to_le_bytes()
}
