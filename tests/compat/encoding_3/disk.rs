//! A node's data in memory, on a machine that loses power after a given number of writes.

use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tollgate_storage::{
    Completion, DiskOptions, DiskStorage, GroupId, LogBatch, MemoryStorage, MetadataKey, Promise, Snapshot, Storage,
    StorageHealth,
};

use super::fixture::SHARDS;

/// The metadata group and the shards.
pub(super) fn old_groups() -> impl Iterator<Item = GroupId> {
    (0..=SHARDS).map(GroupId)
}

/// Returns the result of an operation on a [`MemoryStorage`].
pub(super) fn done<T>(operation: Completion<T>) -> T {
    operation.now_or_never().expect("memory completes immediately").expect("the operation is valid")
}

/// Copies a data directory into memory.
pub(super) fn load(directory: &Path) -> MemoryStorage {
    let (disk, _) = DiskStorage::open(directory, &DiskOptions::default()).expect("the directory opens");
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime can be built");
    let memory = MemoryStorage::new();
    for group in old_groups() {
        let mut batch = LogBatch::new();
        let bounds = disk.log_bounds(group).expect("the group has a log");
        let entries =
            runtime.block_on(disk.entries(group, *bounds.start()..bounds.end() + 1)).expect("the log is readable");
        batch.append(group, *bounds.start(), entries.into_iter().map(|(_, entry)| entry).collect());
        for (key, value) in MetadataKey::ALL.into_iter().filter_map(|key| Some((key, disk.metadata(group, key)?))) {
            batch.put_metadata(group, key, value);
        }
        done(memory.write(batch));

        if let Some(snapshot) = runtime.block_on(disk.load_snapshot(group)).expect("the snapshot is readable") {
            done(memory.save_snapshot(group, snapshot));
        }
    }
    memory
}

/// Returns the encoding of a group's snapshot, if it has one.
pub(super) fn snapshot_encoding(storage: &MemoryStorage, group: GroupId) -> Option<u8> {
    done(storage.load_snapshot(group)).map(|snapshot| snapshot.data[0])
}

/// The power supply of all nodes.
pub(super) struct Power {
    writes_left: watch::Sender<usize>,
    /// Operations since the outage. They never complete.
    lost: Mutex<Vec<Promise>>,
}

impl Power {
    pub(super) fn lasting(writes: usize) -> Arc<Self> {
        Arc::new(Self { writes_left: watch::Sender::new(writes), lost: Mutex::default() })
    }

    pub(super) async fn outage(&self) {
        self.writes_left.subscribe().wait_for(|left| *left == 0).await.expect("the sender is alive");
    }

    /// Runs an operation that makes `writes` writes, unless the power is out.
    fn run(&self, writes: usize, operation: impl FnOnce() -> Completion) -> Completion {
        if *self.writes_left.borrow() == 0 {
            let (promise, completion) = Completion::pending();
            self.lost.lock().push(promise);
            return completion;
        }
        self.writes_left.send_modify(|left| *left -= writes);
        operation()
    }
}

pub(super) struct Disk {
    pub(super) data: MemoryStorage,
    pub(super) power: Arc<Power>,
}

impl Storage for Disk {
    fn write(&self, batch: LogBatch) -> Completion {
        self.power.run(1, || self.data.write(batch))
    }

    fn sync(&self) -> Completion {
        self.power.run(0, || self.data.sync())
    }

    fn save_snapshot(&self, group: GroupId, snapshot: Snapshot) -> Completion {
        self.power.run(1, || self.data.save_snapshot(group, snapshot))
    }

    fn entries(&self, group: GroupId, range: Range<u64>) -> Completion<Vec<(u64, Vec<u8>)>> {
        self.data.entries(group, range)
    }

    fn log_bounds(&self, group: GroupId) -> Option<RangeInclusive<u64>> {
        self.data.log_bounds(group)
    }

    fn metadata(&self, group: GroupId, key: MetadataKey) -> Option<Vec<u8>> {
        self.data.metadata(group, key)
    }

    fn load_snapshot(&self, group: GroupId) -> Completion<Option<Snapshot>> {
        self.data.load_snapshot(group)
    }

    fn groups_to_purge(&self) -> Vec<GroupId> {
        self.data.groups_to_purge()
    }

    fn health(&self) -> StorageHealth {
        self.data.health()
    }
}
