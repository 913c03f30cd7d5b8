//! Tests that recovery rejects damaged acknowledged data and removes unfinished writes.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use tollgate_storage::{DiskStorage, GroupId, MetadataKey, OpenError, OpenWarning, Storage};

use crate::support::{
    all_entries, append_synced, copy_directory, log_files, open, open_quietly, options, temporary_directory,
};

const GROUP: GroupId = GroupId(1);
const LAST: u64 = 12;

fn entry(index: u64) -> Vec<u8> {
    vec![index as u8; 20 + 13 * index as usize]
}

/// A closed data directory with some acknowledged entries in one log file.
fn data_directory() -> TempDir {
    data_up_to(LAST)
}

/// The same after a loss of power before the last entry was acknowledged.
fn data_with_unacknowledged_end() -> TempDir {
    let data = data_directory();
    fs::copy(data_up_to(LAST - 1).path().join("synced"), data.path().join("synced")).expect("there is a mark");
    data
}

fn data_up_to(last: u64) -> TempDir {
    let directory = temporary_directory();
    let storage = open_quietly(directory.path());
    for index in 1..=last {
        append_synced(&storage, GROUP, index, entry(index));
    }
    drop(storage);
    directory
}

fn log_file(data: &Path) -> Vec<u8> {
    fs::read(&log_files(data)[0]).expect("the log can be read")
}

/// Opens a copy of the data whose log file was replaced.
fn open_with_log(data: &Path, log: &[u8]) -> (TempDir, Result<(DiskStorage, Vec<OpenWarning>), OpenError>) {
    let copy = temporary_directory();
    copy_directory(data, copy.path());
    fs::write(&log_files(copy.path())[0], log).expect("the log can be written");
    let opened = DiskStorage::open(copy.path(), &options());
    (copy, opened)
}

fn expected(last: u64) -> Vec<(u64, Vec<u8>)> {
    (1..=last).map(|index| (index, entry(index))).collect()
}

#[test]
fn a_flipped_byte_is_refused_wherever_it_is() {
    let data = data_with_unacknowledged_end();
    let log = log_file(data.path());
    for offset in (0..log.len()).step_by(41).chain(log.len() - 8..log.len()) {
        let mut damaged = log.clone();
        damaged[offset] ^= 0x10;
        match open_with_log(data.path(), &damaged).1 {
            Err(OpenError::DamagedLog { file, .. }) => assert!(file.ends_with("0000000000000001.raftlog"), "{file:?}"),
            other => panic!("a flip at {offset} of {}: {other:?}", log.len()),
        }
    }
}

#[test]
fn a_refused_log_is_left_as_it_was() {
    let data = data_directory();
    let mut damaged = log_file(data.path());
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    let (copy, opened) = open_with_log(data.path(), &damaged);
    assert!(matches!(opened, Err(OpenError::DamagedLog { .. })));
    assert_eq!(log_file(copy.path()), damaged);
}

#[test]
fn a_log_that_ends_in_the_middle_of_its_last_record_opens_without_it() {
    let data = data_with_unacknowledged_end();
    let log = log_file(data.path());
    let last_record_bytes = entry(LAST).len();
    // One byte less is a record cut short; one byte zeroed is a record that changed, which is refused.
    let cuts = [(1, 0), (3, 0), (3, 3), (20, 0), (20, 20), (last_record_bytes, 0), (last_record_bytes, 5000)];
    for (missing, zeros) in cuts {
        let log = [&log[..log.len() - missing], &vec![0; zeros]].concat();
        let (_copy, opened) = open_with_log(data.path(), &log);
        let (storage, warnings) = opened.expect("a torn log opens");
        assert!(matches!(warnings[..], [OpenWarning::UnfinishedWrite { .. }]), "{missing} bytes: {warnings:?}");
        assert_eq!(all_entries(&storage, GROUP), Ok(expected(LAST - 1)));
        append_synced(&storage, GROUP, LAST, entry(LAST));
    }
}

#[test]
fn what_follows_the_last_record_does_no_harm() {
    let data = data_directory();
    let log = log_file(data.path());
    let garbage: Vec<u8> = (0..5000u32).map(|position| (position.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    for (tail, is_told) in [(&garbage[..], true), (&garbage[..7], true), (&[0; 3000], false)] {
        let (copy, opened) = open_with_log(data.path(), &[&log, tail].concat());
        let (storage, warnings) = opened.expect("a log with garbage behind it opens");
        assert_eq!(warnings.len(), usize::from(is_told), "{} bytes: {warnings:?}", tail.len());
        assert_eq!(all_entries(&storage, GROUP), Ok(expected(LAST)));
        append_synced(&storage, GROUP, LAST + 1, entry(LAST + 1));
        drop(storage);
        assert_eq!(all_entries(&open_quietly(copy.path()), GROUP), Ok(expected(LAST + 1)));
    }
}

#[test]
fn a_missing_record_is_refused() {
    let data = data_directory();
    let log = log_file(data.path());
    let copies = |index: u64| log.windows(entry(index).len()).position(|window| window == entry(index));
    let (fifth, sixth) = (copies(5).expect("entry 5 is there"), copies(6).expect("entry 6 is there"));
    // Record headers and the eight bytes before an entry are of one size, so this cuts out one whole record.
    let frame_bytes = sixth - fifth;
    let start = fifth - (copies(1).expect("entry 1 is there") - 72);
    let log = [&log[..start], &log[start + frame_bytes..]].concat();
    match open_with_log(data.path(), &log).1 {
        Err(OpenError::DamagedLog { reason, .. }) => assert!(reason.contains("missing"), "{reason}"),
        other => panic!("a log without its fifth record: {other:?}"),
    }
}

#[test]
fn a_log_file_without_a_header_is_taken_for_one_that_was_just_begun() {
    let data = data_directory();
    for content in [&b""[..], &[0; 4096], b"RAFT-LOG"] {
        let copy = temporary_directory();
        copy_directory(data.path(), copy.path());
        fs::write(copy.path().join("raft-log/0000000000000002.raftlog"), content).expect("a file can be written");
        let (storage, warnings) = open(copy.path());
        assert_eq!(warnings, []);
        assert_eq!(all_entries(&storage, GROUP), Ok(expected(LAST)));
        assert_eq!(storage.metadata(GROUP, MetadataKey::Vote), None);
    }
}

#[test]
fn acknowledged_records_that_are_cut_or_overwritten_from_any_offset_are_refused() {
    let data = data_directory();
    let (file, log) = (&log_files(data.path())[0], log_file(data.path()));
    let last_two = log_file(data_up_to(LAST - 2).path()).len()..log.len();
    for (offset, tail) in last_two.flat_map(|offset| [(offset, vec![]), (offset, vec![!log[offset]; 600])]) {
        let damaged = [&log[..offset], &tail].concat();
        fs::write(file, &damaged).expect("the log can be written");
        let opened = DiskStorage::open(data.path(), &options());
        assert!(matches!(opened, Err(OpenError::DamagedLog { .. })), "from {offset} of {}: {opened:?}", log.len());
        assert_eq!(log_file(data.path()), damaged);
    }
}

#[test]
fn a_missing_log_file_is_refused_at_every_start() {
    for entries in [1, 9] {
        let data = temporary_directory();
        let storage = open_quietly(data.path());
        (1..=entries).for_each(|index| append_synced(&storage, GROUP, index, vec![7; 10_000]));
        drop(storage);

        for missing in 0..log_files(data.path()).len() {
            let copy = temporary_directory();
            copy_directory(data.path(), copy.path());
            fs::remove_file(&log_files(copy.path())[missing]).expect("it is there");
            for _start in 0..2 {
                let opened = DiskStorage::open(copy.path(), &options());
                assert!(matches!(opened, Err(OpenError::DamagedLog { .. })), "file {missing}: {opened:?}");
            }
        }
    }
}

#[test]
fn a_log_that_is_gone_with_its_mark_is_refused_at_every_start() {
    for keeps_directory in [false, true] {
        let data = data_directory();
        fs::remove_file(data.path().join("synced")).expect("it is there");
        fs::remove_dir_all(data.path().join("raft-log")).expect("it is there");
        if keeps_directory {
            fs::create_dir(data.path().join("raft-log")).expect("it can be made");
        }
        for _start in 0..2 {
            let opened = DiskStorage::open(data.path(), &options());
            assert!(matches!(opened, Err(OpenError::DamagedLog { .. })), "{keeps_directory}: {opened:?}");
        }
    }
}

#[test]
fn a_torn_mark_refuses_no_whole_log() {
    let data = data_directory();
    for mark in [&[][..], &[0xff; 9], &[0xff; 16]] {
        fs::write(data.path().join("synced"), mark).expect("it can be written");
        assert_eq!(all_entries(&open_quietly(data.path()), GROUP), Ok(expected(LAST)));
    }
}

#[test]
fn a_flipped_byte_at_any_offset_of_the_last_acknowledged_records_is_refused() {
    let data = data_directory();
    let (file, log) = (&log_files(data.path())[0], log_file(data.path()));
    let last_two = log_file(data_up_to(LAST - 2).path()).len()..log.len();
    for (offset, mask) in last_two.zip([0x01, 0x80, 0xFF].into_iter().cycle()) {
        let mut damaged = log.clone();
        damaged[offset] ^= mask;
        fs::write(file, &damaged).expect("the log can be written");
        let opened = DiskStorage::open(data.path(), &options());
        assert!(matches!(opened, Err(OpenError::DamagedLog { .. })), "{mask:#x} at {offset}: {opened:?}");
        assert_eq!(log_file(data.path()), damaged);
    }
}

#[test]
fn an_unacknowledged_record_that_is_cut_at_any_offset_is_dropped() {
    let data = data_with_unacknowledged_end();
    let (file, log) = (&log_files(data.path())[0], log_file(data.path()));
    for length in log_file(data_up_to(LAST - 1).path()).len()..log.len() {
        fs::write(file, &log[..length]).expect("the log can be written");
        assert_eq!(all_entries(&open(data.path()).0, GROUP), Ok(expected(LAST - 1)), "cut at {length}");
    }
}

#[test]
fn a_lost_sector_that_changes_one_byte_of_an_unacknowledged_record_is_no_damage() {
    const SECTOR_BYTES: usize = 512;
    // The size of the first record moves the second, which the mark does not count.
    let two_records = |padding: usize| {
        let data = temporary_directory();
        let storage = open_quietly(data.path());
        append_synced(&storage, GROUP, 1, vec![1; 200 + padding]);
        drop(storage);
        let (start, mark) = (log_file(data.path()).len(), fs::read(data.path().join("synced")));
        append_synced(&open_quietly(data.path()), GROUP, 2, entry(2));
        fs::write(data.path().join("synced"), mark.expect("there is a mark")).expect("it can be written");
        (start..log_file(data.path()).len(), data)
    };

    // The lost sector holds the record's first eight bytes, of which seven are zeros, or its last byte.
    let (record, boundary) = (two_records(0).0, 2 * SECTOR_BYTES);
    let cases =
        [(boundary - 8 - record.start, boundary - 8..boundary), (boundary + 1 - record.end, boundary..boundary + 1)];
    for (padding, lost) in cases {
        let (record, data) = two_records(padding);
        assert!(record.start == lost.start || record.end == lost.end, "{record:?}");
        let mut log = log_file(data.path());
        log[lost].fill(0);
        let (_copy, opened) = open_with_log(data.path(), &log);
        assert_eq!(opened.expect("a torn log opens").0.log_bounds(GROUP), Some(1..=1));
    }
}
