//! Test doubles for storage and group events.

use std::ops::{Range, RangeInclusive};

use parking_lot::Mutex;
use tollgate_storage::{
    Completion, GroupId, LogBatch, MemoryStorage, MetadataKey, Promise, Snapshot, Storage, StorageError, StorageHealth,
};

use crate::events::{Events, GroupEvent};

pub(crate) struct IgnoreEvents;

impl Events for IgnoreEvents {
    fn on(&self, _group: u32, _event: GroupEvent) {}
}

/// In-memory storage that tracks synced data. It saves snapshots asynchronously, in call order.
#[derive(Default)]
pub(crate) struct TestStorage {
    written: MemoryStorage,
    synced: Mutex<MemoryStorage>,
    pub(crate) syncs: Gate,
    pub(crate) capacity: Gate,
    /// The number of log reads.
    pub(crate) reads: Mutex<u64>,
    /// Whether a write panics in its caller's task.
    pub(crate) panics: Mutex<bool>,
}

/// Delays the completion of operations while it is closed.
#[derive(Default)]
pub(crate) struct Gate(Mutex<Option<Vec<Promise>>>);

impl Gate {
    pub(crate) fn close(&self) {
        *self.0.lock() = Some(Vec::new());
    }

    /// Completes the waiting operations with `result`.
    pub(crate) fn open(&self, result: &Result<(), StorageError>) {
        self.0.lock().take().into_iter().flatten().for_each(|promise| promise.resolve(result.clone()));
    }

    fn pass(&self) -> Completion {
        let mut waiting = self.0.lock();
        let Some(waiting) = waiting.as_mut() else { return Completion::ready(Ok(())) };
        let (promise, completion) = Completion::pending();
        waiting.push(promise);
        completion
    }
}

impl TestStorage {
    /// The storage as a loss of power would leave it.
    pub(crate) fn after_power_loss(&self) -> MemoryStorage {
        self.synced.lock().fork()
    }
}

impl Storage for TestStorage {
    fn write(&self, batch: LogBatch) -> Completion {
        assert!(!*self.panics.lock(), "the test has requested this panic");
        self.written.write(batch)
    }

    fn sync(&self) -> Completion {
        *self.synced.lock() = self.written.fork();
        self.syncs.pass()
    }

    fn wait_for_capacity(&self) -> Completion {
        self.capacity.pass()
    }

    fn entries(&self, group: GroupId, range: Range<u64>) -> Completion<Vec<(u64, Vec<u8>)>> {
        *self.reads.lock() += 1;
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
