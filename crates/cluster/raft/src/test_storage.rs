//! Test doubles for storage and group events.

use std::ops::{Range, RangeInclusive};

use parking_lot::Mutex;
use tollgate_storage::{Completion, GroupId, LogBatch, MemoryStorage, MetadataKey, Snapshot, Storage, StorageHealth};

use crate::events::{Events, GroupEvent};

pub(crate) struct Unheard;

impl Events for Unheard {
    fn on(&self, _group: u32, _event: GroupEvent) {}
}

/// In-memory storage that tracks synced data. It saves snapshots asynchronously, in call order.
#[derive(Default)]
pub(crate) struct TestStorage {
    written: MemoryStorage,
    synced: Mutex<MemoryStorage>,
}

impl TestStorage {
    /// The storage as a loss of power would leave it.
    pub(crate) fn after_power_loss(&self) -> MemoryStorage {
        self.synced.lock().fork()
    }
}

impl Storage for TestStorage {
    fn write(&self, batch: LogBatch) -> Completion {
        self.written.write(batch)
    }

    fn sync(&self) -> Completion {
        *self.synced.lock() = self.written.fork();
        self.written.sync()
    }

    fn entries(&self, group: GroupId, range: Range<u64>) -> Completion<Vec<(u64, Vec<u8>)>> {
        self.written.entries(group, range)
    }

    fn log_bounds(&self, group: GroupId) -> Option<RangeInclusive<u64>> {
        self.written.log_bounds(group)
    }

    fn metadata(&self, group: GroupId, key: MetadataKey) -> Option<Vec<u8>> {
        self.written.metadata(group, key)
    }

    fn save_snapshot(&self, group: GroupId, snapshot: Snapshot) -> Completion {
        let (promise, completion) = Completion::pending();
        let memory = self.written.clone();
        tokio::spawn(async move { promise.resolve(memory.save_snapshot(group, snapshot).await) });
        completion
    }

    fn load_snapshot(&self, group: GroupId) -> Completion<Option<Snapshot>> {
        self.written.load_snapshot(group)
    }

    fn groups_to_purge(&self) -> Vec<GroupId> {
        self.written.groups_to_purge()
    }

    fn health(&self) -> StorageHealth {
        self.written.health()
    }
}
