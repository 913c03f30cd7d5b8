//! Changes bytes in the entries of a Raft log and keeps the checksum valid, so that only the decoder can notice.

use std::fs;
use std::ops::Range;
use std::path::Path;

use flate2::Crc;

/// A batch of raft-engine starts with two big-endian words: its length, and the offset at which its entries end.
const HEADER_BYTES: usize = 16;

/// The entries end with their CRC-32.
const CHECKSUM_BYTES: usize = 4;

/// Replaces the first `from` in the log of a data directory with as many other bytes.
pub(super) fn replace(data: &Path, from: &[u8], to: &[u8]) {
    for file in fs::read_dir(data.join("raft-log")).expect("the log exists") {
        let path = file.expect("the folder is readable").path();
        let mut bytes = fs::read(&path).expect("the file is readable");
        let Some(position) = bytes.windows(from.len()).position(|window| window == from) else { continue };

        let entries = (0..position).rev().find_map(|start| entries_at(&bytes, start));
        let entries = entries.filter(|entries| entries.contains(&position)).expect("the bytes are in an entry");
        bytes[position..][..from.len()].copy_from_slice(to);
        let checksum = checksum(&bytes[entries.clone()]);
        bytes[entries.end..][..CHECKSUM_BYTES].copy_from_slice(&checksum);
        return fs::write(path, bytes).expect("the file is writable");
    }
    panic!("{from:?} is not in the log");
}

/// The entries of the batch at `start`, if a batch with a valid checksum starts there.
fn entries_at(bytes: &[u8], start: usize) -> Option<Range<usize>> {
    let offset = u64::from_be_bytes(bytes.get(start + 8..start + HEADER_BYTES)?.try_into().ok()?);
    let end = start.checked_add(usize::try_from(offset).ok()?)?;
    let (entries, stored) = bytes.get(start + HEADER_BYTES..end)?.split_last_chunk::<CHECKSUM_BYTES>()?;
    (!entries.is_empty() && checksum(entries) == *stored).then(|| start + HEADER_BYTES..end - CHECKSUM_BYTES)
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut crc = Crc::new();
    crc.update(bytes);
    crc.sum().to_le_bytes()
}
