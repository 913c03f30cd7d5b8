//! A standalone parser for raft-engine's log files, format version 2.
//!
//! raft-engine treats the first invalid record in the newest file as the end of the log and drops the rest. That can
//! lose data (see `log_scan`), so the files are verified before raft-engine opens them. All numbers below are part
//! of its format, which is why its version is pinned.
//!
//! ```text
//! file    magic | u64 version | u64 alignment, then records
//! record  u64 (length << 8 | compression) | u64 footer offset | entries, u32 crc | footer, u32 crc ^ file number
//! footer  varint item count | items
//! ```

use super::changed_byte;

const FILE_MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
const FILE_VERSION: u64 = 2;
/// Length of the header of a file.
pub(super) const FILE_HEADER_BYTES: usize = FILE_MAGIC.len() + 16;

const RECORD_HEADER_BYTES: usize = 16;
/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// The validity of a log file's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileHeader {
    Whole,
    /// The file was created, but its header was never completed. It has no records.
    Unwritten,
    Damaged,
}

/// Validates the header of `file`.
pub(super) fn file_header(file: &[u8]) -> FileHeader {
    let mut expected = FILE_MAGIC.to_vec();
    expected.extend(FILE_VERSION.to_be_bytes());
    expected.extend(0u64.to_be_bytes());
    let start = &file[..file.len().min(FILE_HEADER_BYTES)];
    let written = start.iter().zip(&expected).take_while(|(byte, expected)| byte == expected).count();
    if written == FILE_HEADER_BYTES {
        FileHeader::Whole
    // A crash during creation may leave a partial header followed by zeros.
    } else if start[written..].iter().chain(file[start.len()..].iter().take(RECORD_HEADER_BYTES)).all(|byte| *byte == 0)
    {
        FileHeader::Unwritten
    } else {
        FileHeader::Damaged
    }
}

/// The reserved group that stores the append queue's record number. It is outside the range of `GroupId`.
///
/// The number is each record's first item, and numbers are consecutive. This reveals missing records, and stale records
/// in a recycled file.
pub(super) const RECORD_NUMBER_GROUP: u64 = 1 << 32;
/// The key of the record number.
pub(super) const RECORD_NUMBER_KEY: &[u8] = b"n";
/// The footer bytes between the item count and the record number: group, item type, operation, key and length.
const RECORD_NUMBER_ITEM: [u8; 10] = [0x80, 0x80, 0x80, 0x80, 0x10, 0x03, 0x01, 0x01, b'n', 0x08];

/// A record with valid checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WholeRecord {
    /// The record's size in bytes.
    pub(super) length: usize,
    /// The record number, if any.
    pub(super) number: Option<u64>,
}

/// Reads the record at the start of `bytes`, in the file with this number.
///
/// # Errors
/// Returns the reason why the record is invalid.
pub(super) fn read(bytes: &[u8], file_number: u64) -> Result<WholeRecord, &'static str> {
    let layout = Layout::read(bytes, bytes.len()).ok_or("invalid record header")?;
    let parts = Parts::split(bytes, layout, file_number).ok_or("record is too short for its checksums")?;
    if !parts.footer.is_whole() {
        return Err("record checksum mismatch");
    }
    if !parts.entries_are_whole() {
        return Err("entry checksum mismatch");
    }
    Ok(WholeRecord { length: layout.length, number: record_number(parts.footer.content) })
}

/// Returns whether the record at the start of `bytes` is valid except for one corrupted byte. `offset` is its position
/// in the file. The record must have the `expected` number, if one is given.
pub(super) fn was_whole(bytes: &[u8], offset: usize, file_number: u64, expected: Option<u64>) -> bool {
    let changed =
        change_behind_header(bytes, file_number, expected).or_else(|| change_in_header(bytes, file_number, expected));
    changed.is_some_and(|changed| !changed.may_be_lost_sector(bytes, offset))
}

/// The single corrupted byte in a record.
struct ChangedByte {
    /// The offset from the start of the record.
    position: usize,
    record_length: usize,
}

impl ChangedByte {
    /// Returns whether an unwritten sector could explain the byte. A sector's old content can plausibly differ in one
    /// byte if it is blank, or holds only the record's header or last checksum.
    fn may_be_lost_sector(&self, record: &[u8], offset: usize) -> bool {
        let sector = (offset + self.position) / SECTOR_BYTES * SECTOR_BYTES;
        let (start, end) = (sector.saturating_sub(offset), self.record_length.min(sector + SECTOR_BYTES - offset));
        let is_edge = end <= RECORD_HEADER_BYTES || self.record_length - start <= size_of::<u32>();
        is_edge || record[start..end].iter().all(|byte| *byte == 0)
    }
}

fn change_behind_header(bytes: &[u8], file_number: u64, expected: Option<u64>) -> Option<ChangedByte> {
    let layout = Layout::read(bytes, bytes.len())?;
    let parts = Parts::split(bytes, layout, file_number)?;
    let changed = |position| ChangedByte { position, record_length: layout.length };
    if parts.footer.is_whole() {
        let (position, _) = parts.entries?.before_one_change()?;
        return is_expected(parts.footer.content, expected).then(|| changed(RECORD_HEADER_BYTES + position));
    }
    let (position, footer) = parts.footer.before_one_change()?;
    (parts.entries_are_whole() && is_expected(&footer, expected)).then(|| changed(layout.footer_start + position))
}

fn change_in_header(bytes: &[u8], file_number: u64, expected: Option<u64>) -> Option<ChangedByte> {
    let header = bytes.first_chunk::<RECORD_HEADER_BYTES>()?;
    let changes = (0..RECORD_HEADER_BYTES).flat_map(|position| (1..=u8::MAX).map(move |change| (position, change)));
    changes.into_iter().find_map(|(position, change)| {
        let mut repaired = *header;
        repaired[position] ^= change;
        let layout = Layout::read(&repaired, bytes.len())?;
        let parts = Parts::split(bytes, layout, file_number)?;
        let is_whole = parts.footer.is_whole() && parts.entries_are_whole();
        let changed = ChangedByte { position, record_length: layout.length };
        (is_whole && is_expected(parts.footer.content, expected)).then_some(changed)
    })
}

fn is_expected(footer: &[u8], expected: Option<u64>) -> bool {
    expected.is_none() || record_number(footer) == expected
}

fn record_number(footer: &[u8]) -> Option<u64> {
    let count_bytes = footer.iter().position(|byte| byte & 0x80 == 0)? + 1;
    let number = footer[count_bytes..].strip_prefix(&RECORD_NUMBER_ITEM)?;
    number.first_chunk().map(|number| u64::from_le_bytes(*number))
}

/// The offsets of a record's parts, from its header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Layout {
    footer_start: usize,
    length: usize,
}

impl Layout {
    /// Parses a record header. Returns `None` if it is invalid, exceeds the `available` bytes, or specifies
    /// compression, which this crate never uses.
    fn read(header: &[u8], available: usize) -> Option<Self> {
        let (length_and_compression, rest) = header.split_first_chunk()?;
        let length_and_compression = u64::from_be_bytes(*length_and_compression);
        let footer_start = usize::try_from(u64::from_be_bytes(*rest.first_chunk()?)).ok()?;
        let length = usize::try_from(length_and_compression >> 8).ok()?;
        let is_compressed = length_and_compression & 0xFF != 0;
        let fits = (RECORD_HEADER_BYTES..length).contains(&footer_start) && length <= available;
        (fits && !is_compressed).then_some(Self { footer_start, length })
    }
}

/// The parts that follow a record's header.
struct Parts<'a> {
    /// `None` in a record without entries.
    entries: Option<Block<'a>>,
    footer: Block<'a>,
}

impl<'a> Parts<'a> {
    fn split(bytes: &'a [u8], layout: Layout, file_number: u64) -> Option<Self> {
        let (before_footer, footer) = bytes.get(..layout.length)?.split_at_checked(layout.footer_start)?;
        let entries = before_footer.get(RECORD_HEADER_BYTES..)?;
        let entries = if entries.is_empty() { None } else { Some(Block::split(entries, 0)?) };
        Some(Self { entries, footer: Block::split(footer, file_number as u32)? })
    }

    fn entries_are_whole(&self) -> bool {
        self.entries.is_none_or(Block::is_whole)
    }
}

/// A byte range and its stored checksum.
#[derive(Clone, Copy)]
struct Block<'a> {
    content: &'a [u8],
    stored_crc: u32,
}

impl<'a> Block<'a> {
    /// Splits off the trailing checksum, which is stored XORed with `signature`.
    fn split(bytes: &'a [u8], signature: u32) -> Option<Self> {
        let (content, crc) = bytes.split_last_chunk()?;
        Some(Self { content, stored_crc: u32::from_le_bytes(*crc) ^ signature })
    }

    fn is_whole(self) -> bool {
        crc32fast::hash(self.content) == self.stored_crc
    }

    /// If exactly one byte of the content or checksum is corrupted, returns its position and the original content.
    fn before_one_change(self) -> Option<(usize, Vec<u8>)> {
        let mut content = self.content.to_vec();
        let difference = crc32fast::hash(self.content) ^ self.stored_crc;
        let checksum_changed = difference.to_le_bytes().iter().filter(|byte| **byte != 0).count() == 1;
        if checksum_changed {
            return Some((content.len() + difference.trailing_zeros() as usize / 8, content));
        }
        let change = changed_byte::find_changed_byte(self.content, self.stored_crc)?;
        content[change.position] ^= change.difference;
        Some((change.position, content))
    }
}
