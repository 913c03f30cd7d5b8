//! Reads and changes the entries of a Raft log through the storage, so that only the decoder can notice a change.

use std::path::Path;

use tollgate_storage::{DiskOptions, DiskStorage, GroupId, LogBatch, Storage};

/// The groups of a recording of three nodes. One node has only the first of these shard groups.
pub(super) const METADATA: &[GroupId] = &[GroupId(0)];
pub(super) const SHARDS: &[GroupId] = &[GroupId(1), GroupId(2), GroupId(3), GroupId(4)];
pub(super) const JOBS: &[GroupId] = &[GroupId(5)];

/// The groups to change, bytes in their entries, and as many other bytes.
pub(super) type Replacement<'a> = (&'a [GroupId], &'a [u8], &'a [u8]);

/// The entries of a group in a data directory.
pub(super) async fn entries(data: &Path, group: GroupId) -> Vec<Vec<u8>> {
    read(&open(data), group).await.1
}

/// The data of the groups' snapshots, and their entries.
pub(super) async fn snapshots_and_entries(data: &Path, groups: &[GroupId]) -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
    let (storage, mut snapshots, mut entries) = (open(data), Vec::new(), Vec::new());
    for group in groups.iter().copied().filter(|group| storage.log_bounds(*group).is_some()) {
        let snapshot = storage.load_snapshot(group).await.expect("the snapshot is readable");
        snapshots.extend(snapshot.map(|snapshot| snapshot.data.to_vec()));
        entries.extend(read(&storage, group).await.1);
    }
    (snapshots, entries)
}

/// Makes each replacement wherever its bytes occur, which must be somewhere.
pub(super) async fn rewrite(data: &Path, replacements: &[Replacement<'_>]) {
    let storage = open(data);
    for (groups, from, to) in replacements {
        let (mut batch, mut count) = (LogBatch::new(), 0);
        for group in groups.iter().copied() {
            let (first, mut entries) = read(&storage, group).await;
            count += entries.iter_mut().map(|entry| replace(entry, from, to)).sum::<usize>();
            batch.truncate_from(group, first).append(group, first, entries);
        }
        assert!(count > 0, "{:?} is not in the log", String::from_utf8_lossy(from));
        storage.write(batch).await.expect("the log is writable");
    }
}

fn open(data: &Path) -> DiskStorage {
    DiskStorage::open(data, &DiskOptions::default()).expect("the directory opens").0
}

/// The index of a group's first entry, and its entries.
async fn read(storage: &DiskStorage, group: GroupId) -> (u64, Vec<Vec<u8>>) {
    let (first, last) = storage.log_bounds(group).expect("the group has a log").into_inner();
    let entries = storage.entries(group, first..last + 1).await.expect("the log is readable");
    (first, entries.into_iter().map(|(_, entry)| entry).collect())
}

/// Returns the number of replacements.
fn replace(entry: &mut [u8], from: &[u8], to: &[u8]) -> usize {
    let mut count = 0;
    while let Some(position) = entry.windows(from.len()).position(|window| window == from) {
        entry[position..][..from.len()].copy_from_slice(to);
        count += 1;
    }
    count
}
