//! The log's cache, ranges, commit position and arrivals.

use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use openraft::RaftLogReader;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use tokio::time::{sleep, timeout};

use super::harness::{ENTRY_BYTES, GROUP, command, log_id, ms, vote};
use crate::arrivals::Arrivals;
use crate::log_store::LogStore;
use crate::test_storage::{IgnoreEvents, TestStorage};
use crate::type_config::Vote;

/// Exactly four entries of this size fit in the cache.
const LARGE_BYTES: usize = 64 << 10;

struct Log {
    store: LogStore,
    storage: Arc<TestStorage>,
    arrivals: Arc<Arrivals<()>>,
}

impl Log {
    async fn open(storage: Arc<TestStorage>) -> Self {
        let arrivals = Arc::new(Arrivals::new(Arc::new(|| ())));
        let store = LogStore::open(GROUP, storage.clone(), Arc::new(IgnoreEvents), arrivals.clone())
            .await
            .expect("the log opens");
        Self { store, storage, arrivals }
    }

    /// Appends large entries, and returns whether they were acknowledged.
    async fn append(&mut self, indexes: Range<u64>) -> bool {
        let entries: Vec<_> = indexes.map(|index| command(index, &"x".repeat(LARGE_BYTES - ENTRY_BYTES))).collect();
        matches!(timeout(ms(10), self.store.blocking_append(entries)).await, Ok(Ok(())))
    }

    async fn read(&mut self, range: (Bound<u64>, Bound<u64>)) -> Vec<u64> {
        self.store
            .try_get_log_entries(range)
            .await
            .expect("the log is readable")
            .iter()
            .map(|entry| entry.log_id.index)
            .collect()
    }

    /// Returns the entries that can be read without the disk.
    async fn cached(&mut self) -> Vec<u64> {
        let mut cached = Vec::new();
        for index in 0..20 {
            let reads = *self.storage.reads.lock();
            let found = self.read((Bound::Included(index), Bound::Included(index))).await;
            cached.extend(found.into_iter().filter(|_| *self.storage.reads.lock() == reads));
        }
        cached
    }
}

#[tokio::test(start_paused = true)]
async fn the_cache_holds_the_latest_entries_and_all_that_are_not_durable() {
    let mut log = Log::open(Arc::default()).await;
    assert!(log.append(0..6).await);
    assert_eq!(log.cached().await, [2, 3, 4, 5]);

    log.store.truncate_after(Some(log_id(3))).await.expect("the log is writable");
    assert_eq!(log.cached().await, [2, 3]);
    assert!(log.append(4..7).await);
    assert_eq!(log.cached().await, [3, 4, 5, 6]);

    log.store.purge(log_id(4)).await.expect("the log is writable");
    assert_eq!(log.cached().await, [5, 6]);

    log.storage.syncs.close();
    assert!(!log.append(7..12).await);
    assert_eq!(log.cached().await, [5, 6, 7, 8, 9, 10, 11]);
    log.storage.syncs.open(&Ok(()));
    sleep(ms(1)).await;
    assert_eq!(log.cached().await, [8, 9, 10, 11]);
    assert_eq!(log.store.bytes_since_purge(), 5 * LARGE_BYTES as u64);
}

#[tokio::test(start_paused = true)]
async fn every_range_returns_its_entries_from_the_disk_and_the_cache() {
    let mut log = Log::open(Arc::default()).await;
    assert!(log.append(0..8).await);
    log.store.purge(log_id(1)).await.expect("the log is writable");

    let bounds = || {
        [0, 2, 3, 4, 5, 7, 9]
            .into_iter()
            .flat_map(|index| [Bound::Included(index), Bound::Excluded(index)])
            .chain([Bound::Unbounded])
    };
    for range in bounds().flat_map(|start| bounds().map(move |end| (start, end))) {
        let expected: Vec<u64> = (2..8).filter(|index| range.contains(index)).collect();
        assert_eq!(log.read(range).await, expected, "{range:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_commit_position_is_stored_unless_the_disk_is_full() {
    let mut log = Log::open(Arc::default()).await;
    log.store.save_committed(Some(log_id(3))).await.expect("the log is writable");
    log.store.save_commit_position();
    log.storage.capacity.close();
    log.store.save_committed(Some(log_id(4))).await.expect("the write is skipped");
    log.store.save_commit_position();

    assert_eq!(
        Log::open(log.storage).await.store.read_committed().await.expect("the log is readable"),
        Some(log_id(3))
    );
}

#[tokio::test(start_paused = true)]
async fn an_arrival_records_whether_the_proposer_sent_it_and_ends_with_its_entry() {
    let mut log = Log::open(Arc::default()).await;
    for (vote, indexes) in [(vote(), 0..2), (Vote::new_committed(6, 3), 2..4)] {
        log.store.save_vote(&vote).await.expect("the log is writable");
        assert!(log.append(indexes).await);
    }
    log.store.truncate_after(Some(log_id(2))).await.expect("the log is writable");

    // Entry 0 is skipped, as after a snapshot.
    let arrivals = [1, 0, 1, 2, 3].map(|index| log.arrivals.take(index).map(|arrival| arrival.is_from_proposer));
    assert_eq!(arrivals, [Some(true), None, None, Some(false), None]);
}
