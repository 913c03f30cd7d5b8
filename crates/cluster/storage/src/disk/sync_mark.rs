//! The number of log records that were synced, kept outside the log.
//!
//! By itself, a log that has lost its end looks like one whose last write was never finished. The mark tells them apart. It is written after the
//! sync of each record and before its acknowledgement, so it is never ahead of the log. It is not synced each time, which would double the cost of
//! a commit: after a loss of power it is as old as the kernel's last writeback.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The number, and its complement as a check.
const MARK_BYTES: usize = 16;

/// The open file of the mark.
#[derive(Debug)]
pub(super) struct SyncMark(File);

impl SyncMark {
    /// Opens or creates the file, and returns the number in it. One that is absent or torn counts as 0.
    pub(super) fn open(path: &Path) -> io::Result<(Self, u64)> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut bytes = [0; MARK_BYTES];
        let read = file.read_at(&mut bytes, 0)?;
        let records = u128::from_le_bytes(bytes) as u64;
        Ok((Self(file), if bytes[..read] == encode(records) { records } else { 0 }))
    }

    /// Notes that so many records are synced. A mark that stays behind only notices less, so a failure is no error.
    pub(super) fn set(&self, records: u64) {
        if let Err(error) = self.0.write_all_at(&encode(records), 0) {
            tracing::debug!(%error, "the number of synced log records was not written");
        }
    }
}

fn encode(records: u64) -> [u8; MARK_BYTES] {
    (u128::from(!records) << 64 | u128::from(records)).to_le_bytes()
}
