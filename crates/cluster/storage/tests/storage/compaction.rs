//! Tests that removed records return their space, also on a full disk and beside an open view.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use tollgate_storage::{GroupId, RecordStorage, RecordStorages, Storage, StorageHealth};
use tollgate_test_support::small_disk::SmallDisk;

use crate::support::{append_synced, copy_directory, done, open_quietly, temporary_directory};

const GROUP: GroupId = GroupId(1);
const RECORDS: u8 = 100;
const KEPT: u8 = 10;

fn value(key: u8) -> Vec<u8> {
    vec![key; 120_000]
}

fn fill(records: &dyn RecordStorage) {
    (0..RECORDS).for_each(|key| done(records.change(Box::new(move |store| store.put(&[key], &value(key))))));
    done(records.sync());
}

/// Keeps the newest records, which lie at the end of the file.
fn remove_most(records: &dyn RecordStorage) {
    (0..RECORDS - KEPT).for_each(|key| done(records.change(Box::new(move |store| store.remove(&[key])))));
}

fn wait_until_compact(data: &Path) {
    let bytes = || data.join(format!("records/{GROUP}.redb")).metadata().expect("the file exists").blocks() * 512;
    let has_shrunk = (0..6_000).any(|_| {
        thread::park_timeout(Duration::from_millis(10));
        bytes() < 4 << 20
    });
    assert!(has_shrunk, "{} bytes", bytes());
}

fn assert_kept(records: &dyn RecordStorage) {
    let view = done(records.next_view());
    for key in 0..RECORDS {
        assert!(view.get(&[key]) == Ok((key >= RECORDS - KEPT).then(|| value(key))), "record {key}");
    }
}

#[test]
fn a_file_shrinks_once_its_views_have_closed_and_survives_a_crash() {
    let (directory, copy) = (temporary_directory(), temporary_directory());
    let storage = open_quietly(directory.path());
    let records = done(storage.open_records(GROUP));
    fill(&*records);
    let view = done(records.next_view());
    remove_most(&*records);

    // The first attempts find the view open.
    thread::park_timeout(Duration::from_millis(2_500));
    assert!((0..RECORDS).all(|key| view.get(&[key]) == Ok(Some(value(key)))));
    drop(view);
    wait_until_compact(directory.path());
    assert_kept(&*records);

    copy_directory(directory.path(), copy.path());
    assert_kept(&*done(open_quietly(copy.path()).open_records(GROUP)));
}

#[test]
fn a_file_that_was_closed_with_free_pages_shrinks_after_it_is_opened() {
    let directory = temporary_directory();
    let storage = open_quietly(directory.path());
    let records = done(storage.open_records(GROUP));
    fill(&*records);
    remove_most(&*records);
    done(records.sync());
    drop(records);

    let records = done(storage.open_records(GROUP));
    wait_until_compact(directory.path());
    assert_kept(&*records);
}

#[test]
fn a_full_disk_logs_and_applies_a_deletion_and_then_recovers() {
    let Some(disk) = SmallDisk::mount(32 << 20) else { return };
    let data = disk.path().join("data");
    let storage = open_quietly(&data);
    let records = done(storage.open_records(GROUP));
    fill(&*records);
    disk.fill();
    done(storage.refresh_health());
    assert!(matches!(storage.health(), StorageHealth::Full { .. }), "no write has failed yet");

    append_synced(&storage, GROUP, 1, vec![1; 500_000]);
    remove_most(&*records);
    wait_until_compact(&data);
    assert_kept(&*records);
    done(storage.refresh_health());
    assert_eq!(storage.health(), StorageHealth::Healthy);
}
