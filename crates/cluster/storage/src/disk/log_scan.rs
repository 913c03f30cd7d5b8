//! Verifies the log files before raft-engine opens them, and truncates an unfinished final write.
//!
//! Each record is synced before the next is written (see `log_writer`), so only the last record can be unfinished. An
//! invalid record followed by a valid one was therefore acknowledged: the log is damaged and the node must not start.
//! An invalid last record counts as unfinished, with two exceptions: it is known to have been synced (see `sync_mark`),
//! or it differs from a valid record by one byte that no unwritten sector explains.
//!
//! After a power loss, the rewrite queue (raft-engine's copies of old entries) may end in several unsynced records. If
//! the disk persisted a later record but not an earlier one, the log is rejected even though no data was lost. That is
//! safer than accepting a damaged log.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::log_record::{self, FILE_HEADER_BYTES, FileHeader};
use super::{OpenError, OpenWarning, durable};

/// One of raft-engine's two series of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Queue {
    /// New records, numbered in write order.
    Append,
    /// Live data copied from old append files.
    Rewrite,
}

impl Queue {
    fn suffix(self) -> &'static str {
        match self {
            Self::Append => ".raftlog",
            Self::Rewrite => ".rewrite",
        }
    }
}

struct LogFile {
    number: u64,
    path: PathBuf,
}

/// The result of scanning a file.
#[derive(Debug)]
struct ScannedFile {
    /// The length of the valid prefix, including the file header.
    whole_bytes: usize,
    /// Number of the last record, counting earlier files.
    last_record: Option<u64>,
    /// The classification of the bytes after the valid prefix.
    rest: Rest,
}

#[derive(Debug)]
enum Rest {
    /// No bytes, or only preallocated zeros.
    Blank,
    /// An interrupted write, with no evidence of a completed record.
    Unfinished,
    /// An invalid record that was completely written, or that precedes a valid one.
    Damaged(&'static str),
}

/// A log that raft-engine may open.
#[derive(Debug, Default)]
pub(super) struct VerifiedLog {
    /// Reports of the unfinished writes that were truncated.
    pub(super) warnings: Vec<OpenWarning>,
    /// Reclaimed files that raft-engine ignores but never deletes.
    pub(super) obsolete: Vec<PathBuf>,
}

/// Verifies the log in `directory`, which need not exist. `synced` is the number of acknowledged records.
///
/// # Errors
/// Fails with [`OpenError::DamagedLog`] or an I/O error.
pub(super) fn verify(directory: &Path, synced: u64) -> Result<VerifiedLog, OpenError> {
    let mut verified = VerifiedLog::default();
    for queue in [Queue::Append, Queue::Rewrite] {
        let mut files = list(directory, queue)?;
        files.last().map_or(Ok(()), LogFile::flush_cache)?;
        remove_unwritten_end(&mut files)?;
        let obsolete = files.drain(..first_needed(&files));
        verified.obsolete.extend(obsolete.map(|file| file.path));
        verified.warnings.extend(verify_queue(&files, queue, synced)?);
    }
    Ok(verified)
}

/// Rejects a log with fewer `records` than were `synced`. `file` and `offset` locate its end for the error.
pub(super) fn check_length(records: u64, synced: u64, file: &Path, offset: usize) -> Result<(), OpenError> {
    if records >= synced {
        return Ok(());
    }
    let reason = format!("acknowledged records are missing: the log ends after {records} of {synced}");
    Err(OpenError::DamagedLog { file: file.to_owned(), offset: offset as u64, reason })
}

/// The file to which records are appended.
pub(super) fn newest_file(directory: &Path) -> Result<Option<PathBuf>, OpenError> {
    Ok(list(directory, Queue::Append)?.pop().map(|file| file.path))
}

/// Returns the index of the first file after the last gap. raft-engine reclaims files in order and reuses some later,
/// so files before a gap are obsolete. If a needed file is missing, `log_engine` detects the missing entries.
fn first_needed(files: &[LogFile]) -> usize {
    let gap = files.windows(2).rposition(|pair| pair[1].number != pair[0].number + 1);
    gap.map_or(0, |place| place + 1)
}

fn verify_queue(files: &[LogFile], queue: Queue, synced: u64) -> Result<Option<OpenWarning>, OpenError> {
    let Some((newest, older)) = files.split_last() else {
        return Ok(None);
    };
    let mut last_record = None;
    for file in older {
        last_record = verify_older(file, queue, last_record)?;
    }
    verify_newest(newest, queue, last_record, synced)
}

/// Verifies a file other than the newest. It was closed cleanly, so it cannot end in an unfinished write.
fn verify_older(file: &LogFile, queue: Queue, last_record: Option<u64>) -> Result<Option<u64>, OpenError> {
    let content = file.read()?;
    let scanned = scan(&content, file, queue, last_record)?;
    match scanned.rest {
        Rest::Damaged(reason) => Err(file.damaged(scanned.whole_bytes, reason)),
        Rest::Blank | Rest::Unfinished if scanned.whole_bytes < content.len() => {
            Err(file.damaged(scanned.whole_bytes, "rotated log file is incomplete"))
        }
        Rest::Blank | Rest::Unfinished => Ok(scanned.last_record),
    }
}

/// Verifies the newest file, and truncates an unfinished final write.
fn verify_newest(
    file: &LogFile,
    queue: Queue,
    last_record: Option<u64>,
    synced: u64,
) -> Result<Option<OpenWarning>, OpenError> {
    let content = file.read()?;
    let scanned = scan(&content, file, queue, last_record)?;
    if let Rest::Damaged(reason) = scanned.rest {
        return Err(file.damaged(scanned.whole_bytes, reason));
    }
    if let Some(last) = scanned.last_record {
        check_length(last.saturating_add(1), synced, &file.path, scanned.whole_bytes)?;
    }
    if scanned.whole_bytes < content.len() {
        file.cut(scanned.whole_bytes)?;
    }
    let is_unfinished = matches!(scanned.rest, Rest::Unfinished);
    Ok(is_unfinished.then(|| file.unfinished(scanned.whole_bytes, content.len())))
}

fn list(directory: &Path, queue: Queue) -> Result<Vec<LogFile>, OpenError> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(OpenError::from_io(directory, error)),
    };

    let mut files = Vec::new();
    for entry in entries {
        let path = entry.map_err(|error| OpenError::from_io(directory, error))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(queue.suffix()));
        if let Some(number) = name.and_then(|number| number.parse().ok()) {
            files.push(LogFile { number, path });
        }
    }

    // Directory order is arbitrary, so sort by file number to get the write order.
    files.sort_by_key(|file| file.number);
    Ok(files)
}

/// Removes trailing files that have no header. A crash or a full disk interrupted their creation.
fn remove_unwritten_end(files: &mut Vec<LogFile>) -> Result<(), OpenError> {
    while let Some(file) = files.last() {
        let start = file.read_start()?;
        match log_record::file_header(&start) {
            FileHeader::Whole => return Ok(()),
            FileHeader::Damaged => return Err(file.damaged(0, "invalid file header")),
            FileHeader::Unwritten => {
                fs::remove_file(&file.path).map_err(|error| OpenError::from_io(&file.path, error))?;
                files.pop();
            }
        }
    }
    Ok(())
}

fn scan(content: &[u8], file: &LogFile, queue: Queue, last: Option<u64>) -> Result<ScannedFile, OpenError> {
    if log_record::file_header(content) != FileHeader::Whole {
        return Err(file.damaged(0, "invalid file header"));
    }

    let mut offset = FILE_HEADER_BYTES;
    let mut last_record = last;
    while offset < content.len() {
        let record = match log_record::read(&content[offset..], file.number) {
            Ok(record) => record,
            Err(reason) => {
                let rest = classify(&content[offset..], offset, file.number, last_record, reason);
                return Ok(ScannedFile { whole_bytes: offset, last_record, rest });
            }
        };

        // Only the append queue is numbered consecutively. Rewritten records retain their original numbers.
        if queue == Queue::Append {
            last_record = Some(continue_numbers(last_record, record.number, file, offset)?);
        }

        offset += record.length;
    }

    Ok(ScannedFile { whole_bytes: offset, last_record, rest: Rest::Blank })
}

fn continue_numbers(last: Option<u64>, number: Option<u64>, file: &LogFile, offset: usize) -> Result<u64, OpenError> {
    match (last, number) {
        (_, None) => Err(file.damaged(offset, "record has no sequence number")),
        (Some(last), Some(number)) if Some(number) != last.checked_add(1) => {
            Err(file.damaged(offset, "a record is missing before this one"))
        }
        (_, Some(number)) => Ok(number),
    }
}

/// Classifies `rest`, which starts with an invalid record at `offset` of its file.
fn classify(rest: &[u8], offset: usize, file_number: u64, last_record: Option<u64>, reason: &'static str) -> Rest {
    if rest.iter().all(|byte| *byte == 0) {
        return Rest::Blank;
    }
    let expected = last_record.and_then(|last| last.checked_add(1));
    let has_follower = (1..rest.len()).any(|offset| log_record::read(&rest[offset..], file_number).is_ok());
    if has_follower || log_record::was_whole(rest, offset, file_number, expected) {
        return Rest::Damaged(reason);
    }
    Rest::Unfinished
}

impl LogFile {
    fn flush_cache(&self) -> Result<(), OpenError> {
        durable::flush_cache(&self.path).map_err(|error| OpenError::from_io(&self.path, error))
    }

    fn read(&self) -> Result<Vec<u8>, OpenError> {
        fs::read(&self.path).map_err(|error| OpenError::from_io(&self.path, error))
    }

    fn read_start(&self) -> Result<Vec<u8>, OpenError> {
        let mut start = Vec::new();
        let limit = 2 * FILE_HEADER_BYTES as u64;
        let read = File::open(&self.path).and_then(|file| file.take(limit).read_to_end(&mut start));
        read.map_err(|error| OpenError::from_io(&self.path, error))?;
        Ok(start)
    }

    fn cut(&self, length: usize) -> Result<(), OpenError> {
        let cut = File::options().write(true).open(&self.path).and_then(|file| {
            file.set_len(length as u64)?;
            file.sync_all()
        });
        cut.map_err(|error| OpenError::from_io(&self.path, error))
    }

    fn damaged(&self, offset: usize, reason: &str) -> OpenError {
        OpenError::DamagedLog { file: self.path.clone(), offset: offset as u64, reason: reason.to_owned() }
    }

    fn unfinished(&self, offset: usize, file_length: usize) -> OpenWarning {
        let bytes = (file_length - offset) as u64;
        OpenWarning::UnfinishedWrite { file: self.path.clone(), offset: offset as u64, bytes }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::DiskOptions;
    use super::super::data_directory::DataDirectory;
    use super::super::log_engine::LogEngine;
    use super::*;
    use crate::{GroupId, LogBatch, MetadataKey, log_view};

    const RECORDS: u64 = 6;

    /// A log with records of entries and of metadata in one file, and where each record ends.
    fn log(directory: &Path) -> (PathBuf, Vec<usize>) {
        let options = DiskOptions { log_file_bytes: 4096, log_reclaim_bytes: 4096, ..DiskOptions::default() };
        let data = DataDirectory::open(directory).expect("it is empty");
        let (engine, recovered) = LogEngine::open(&data, &options).expect("the log opens");
        let mut bounds = BTreeMap::new();
        let mut ends = vec![FILE_HEADER_BYTES];
        for number in 0..RECORDS {
            let mut batch = LogBatch::new();
            batch.put_metadata(GroupId(1), MetadataKey::Committed, vec![number as u8; 5]);
            if number != 2 {
                let next = log_bounds_next(&bounds);
                batch.append(GroupId(1), next, vec![vec![number as u8; 40], vec![7; 3]]);
            }

            let before = bounds.clone();
            log_view::check(&mut bounds, &batch).expect("the batch fits");
            let length = engine.write(recovered.next_record + number, &[batch], &before).expect("it is written");
            ends.push(ends[ends.len() - 1] + length);
        }

        (data.log().join("0000000000000001.raftlog"), ends)
    }

    fn log_bounds_next(bounds: &BTreeMap<GroupId, crate::log_bounds::LogBounds>) -> u64 {
        bounds.get(&GroupId(1)).map_or(0, |bounds| bounds.next)
    }

    fn verify_content(content: &[u8], file: &LogFile) -> Result<ScannedFile, OpenError> {
        scan(content, file, Queue::Append, None)
    }

    #[test]
    fn every_flipped_byte_is_damage_and_every_cut_is_not() {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let (path, ends) = log(directory.path());
        let content = fs::read(&path).expect("the log can be read");
        let file = LogFile { number: 1, path };
        let end = ends[ends.len() - 1];
        assert_eq!(content.len(), end, "the file was closed behind its last record");
        for offset in 0..end {
            for difference in [0x01, 0x80, 0xFF] {
                let mut flipped = content.clone();
                flipped[offset] ^= difference;
                let verdict = verify_content(&flipped, &file);
                let is_refused = matches!(verdict, Err(_) | Ok(ScannedFile { rest: Rest::Damaged(_), .. }));
                assert!(is_refused, "a flip of {difference:#x} at {offset}: {verdict:?}");
            }
        }

        for length in FILE_HEADER_BYTES..=end {
            let scanned = verify_content(&content[..length], &file).expect("a cut log is accepted");
            let last_whole = ends.iter().rfind(|end| **end <= length);
            assert_eq!(Some(&scanned.whole_bytes), last_whole, "cut at {length}");
            assert!(!matches!(scanned.rest, Rest::Damaged(_)), "cut at {length}");
        }
    }

    #[test]
    fn only_what_follows_the_last_gap_is_needed() {
        let cases: [(&[u64], usize); 5] =
            [(&[], 0), (&[4], 0), (&[4, 5, 6], 0), (&[1, 2, 4, 5], 2), (&[1, 3, 4, 7], 3)];
        for (numbers, expected) in cases {
            let files = numbers.iter().map(|number| LogFile { number: *number, path: PathBuf::new() });
            assert_eq!(first_needed(&files.collect::<Vec<_>>()), expected, "{numbers:?}");
        }
    }

    #[test]
    fn what_an_earlier_use_of_the_file_left_is_no_record() {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let (path, ends) = log(directory.path());
        let content = fs::read(&path).expect("the log can be read");
        // The same bytes under later numbers, as in a file that was recycled and not yet overwritten.
        for number in 2..40 {
            let file = LogFile { number, path: path.clone() };
            let scanned = scan(&content, &file, Queue::Append, Some(100)).expect("a recycled file is accepted");
            assert_eq!(scanned.whole_bytes, ends[0], "as file {number}");
            assert!(matches!(scanned.rest, Rest::Unfinished), "as file {number}: {scanned:?}");
        }
    }
}
