//! Stores the accounts of the local fallback, so that a restart neither refills a share nor drops a charge.
//!
//! The journal is an unreplicated log in the node's storage. Each entry is a [`Record`] that supersedes the earlier ones of its bucket.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tollgate_limiter::{Algorithm, BucketId, ClockReading, Planted, Settlement};
use tollgate_raft::codec::{decode, encode};
use tollgate_storage::{GroupId, LogBatch, Storage, StorageError};

use super::LocalFallback;

/// No Raft group has this number.
const LOG: GroupId = GroupId(u32::MAX);

/// The log is compacted when it has grown by this many entries, and by at least its compacted length.
const COMPACT_AFTER: u64 = 4_096;

/// Longest wait for a disk that reports no fault.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The account of one bucket. This is a stored format.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Record {
    pub(super) bucket: BucketId,
    pub(super) inline: Option<Algorithm>,
    pub(super) at: ClockReading,
    /// Spent units of the share, each counted once for every node.
    pub(super) share: u64,
    /// Admitted units that no charge covers yet.
    pub(super) used: u64,
    /// The charge in flight.
    pub(super) charge: Option<Settlement>,
}

impl Record {
    pub(super) fn is_owed(&self) -> bool {
        self.used > 0 || self.charge.is_some()
    }

    /// Combines the accounts of two nodes, as of the later one. A second charge in flight may be counted twice.
    fn merge(self, other: Self) -> Self {
        let (earlier, later) = if self.at.wall_ns <= other.at.wall_ns { (self, other) } else { (other, self) };
        let uncharged = earlier.used.saturating_add(earlier.charge.map_or(0, |charge| charge.actual));
        Self { share: later.share.max(earlier.share), used: later.used.saturating_add(uncharged), ..later }
    }

    /// When it was written, on the clocks of `now`. The wall clock measures its age only after a reboot.
    pub(super) fn written_at(&self, now: ClockReading) -> ClockReading {
        let age_ns = if self.at.boot == now.boot {
            now.mono_ns.saturating_sub(self.at.mono_ns)
        } else {
            now.wall_ns.saturating_sub(self.at.wall_ns)
        };
        ClockReading { mono_ns: now.mono_ns - age_ns.max(0), wall_ns: now.wall_ns - age_ns.max(0), ..now }
    }
}

/// The journal of a node.
pub struct Journal {
    storage: Arc<dyn Storage>,
    log: Arc<Mutex<Log>>,
}

#[derive(Default)]
struct Log {
    /// The latest record of each bucket that is owed a charge.
    owed: BTreeMap<BucketId, Record>,
    next_index: u64,
    compact_at: u64,
}

impl Journal {
    /// Opens the journal, and returns the latest record of each bucket.
    pub async fn open(storage: Arc<dyn Storage>) -> io::Result<(Self, Vec<Record>)> {
        let mut log = Log { compact_at: COMPACT_AFTER, ..Log::default() };
        if let Some(bounds) = storage.log_bounds(LOG) {
            (log.next_index, log.compact_at) = (bounds.end() + 1, bounds.start() + COMPACT_AFTER);
            for (_, bytes) in storage.entries(LOG, *bounds.start()..log.next_index).await.map_err(io::Error::other)? {
                let record: Record = decode(&bytes)?;
                log.owed.insert(record.bucket.whatever_figures(), record);
            }
        }
        let records = log.owed.values().copied().collect();
        log.owed.retain(|_, record| record.is_owed());
        Ok((Self { storage, log: Arc::new(Mutex::new(log)) }, records))
    }

    /// Creates a journal in `target` that owes all that the journals in `sources` owe.
    ///
    /// # Errors
    /// Fails if a source cannot be read, or the target cannot be written.
    pub async fn merge(sources: Vec<Arc<dyn Storage>>, target: &dyn Storage) -> io::Result<()> {
        let mut merged: BTreeMap<BucketId, Record> = BTreeMap::new();
        for source in sources {
            for record in Self::open(source).await?.1.into_iter().filter(Record::is_owed) {
                let entry = merged.entry(record.bucket.whatever_figures());
                entry.and_modify(|other| *other = other.merge(record)).or_insert(record);
            }
        }

        let mut log = Log { compact_at: u64::MAX, ..Log::default() };
        for records in Vec::from_iter(merged.into_values()).chunks(COMPACT_AFTER as usize) {
            log.append(target, records).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Makes all changes so far durable. Concurrent callers share a write. Returns false if the disk is too slow.
    ///
    /// A full or failed disk may be the reason why the quorum is absent, so then the fallback continues in memory.
    pub async fn save(&self, fallback: &LocalFallback) -> bool {
        let saving = async {
            let mut log = Arc::clone(&self.log).lock_owned().await;
            let (changes, storage) = (fallback.take_changes(), Arc::clone(&self.storage));
            // A separate task, because the write must complete even if this caller is cancelled.
            changes.is_empty()
                || matches!(tokio::spawn(async move { log.append(&*storage, &changes).await }).await, Ok(Ok(())))
        };
        let has_fault = || !self.storage.health().is_healthy();
        has_fault() || tokio::time::timeout(TIMEOUT, saving).await == Ok(true) || has_fault()
    }
}

impl Log {
    async fn append(&mut self, storage: &dyn Storage, changes: &[Record]) -> Result<(), StorageError> {
        for record in changes {
            self.owed.remove(&record.bucket.whatever_figures());
        }
        let (mut batch, mut entries) = (LogBatch::new(), Vec::new());
        let compacts = self.next_index >= self.compact_at;
        if compacts {
            batch.purge_to(LOG, self.next_index - 1);
            entries.extend(self.owed.values().map(encode));
        }
        entries.extend(changes.iter().map(encode));
        self.owed.extend(
            changes.iter().filter(|record| record.is_owed()).map(|record| (record.bucket.whatever_figures(), *record)),
        );

        let count = entries.len() as u64;
        batch.append(LOG, self.next_index, entries);
        storage.wait_for_capacity().await?;
        storage.write(batch).await?;
        self.next_index += count;
        if compacts {
            self.compact_at = self.next_index + count.max(COMPACT_AFTER);
        }
        if Planted::JournalNotSynced.is_made() { Ok(()) } else { storage.sync().await }
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{Key, LimitId};
    use tollgate_storage::MemoryStorage;

    use super::*;

    fn record(key: u128, used: u64) -> Record {
        let (bucket, at) =
            (BucketId::new(LimitId(1), Key::from_bits(key)), ClockReading { mono_ns: 3, wall_ns: 4, boot: 5 });
        Record { bucket, inline: None, at, share: 6, used, charge: None }
    }

    #[tokio::test]
    async fn compaction_bounds_the_log_and_keeps_what_is_owed() {
        let storage: Arc<dyn Storage> = Arc::new(MemoryStorage::new());
        let (journal, _) = Journal::open(Arc::clone(&storage)).await.expect("it opens");
        let mut log = journal.log.lock().await;
        log.append(&*storage, &[record(1, 7), record(2, 0)]).await.expect("it is written");
        for used in 1..=3 * COMPACT_AFTER {
            log.append(&*storage, &[record(3, used)]).await.expect("it is written");
        }

        assert!(storage.log_bounds(LOG).expect("it has entries").count() as u64 <= COMPACT_AFTER + 2);
        let (_, records) = Journal::open(storage).await.expect("it opens");
        assert_eq!(records, [record(1, 7), record(3, 3 * COMPACT_AFTER)]);
    }

    #[tokio::test]
    async fn a_merged_journal_owes_the_sum() {
        let mut sources: Vec<Arc<dyn Storage>> = Vec::new();
        for records in [[record(1, 7), record(2, 0), record(3, 1)], [record(1, 2), record(3, 0), record(4, 5)]] {
            let storage: Arc<dyn Storage> = Arc::new(MemoryStorage::new());
            let (journal, _) = Journal::open(Arc::clone(&storage)).await.expect("it opens");
            journal.log.lock().await.append(&*storage, &records).await.expect("it is written");
            sources.push(storage);
        }

        let target = Arc::new(MemoryStorage::new());
        Journal::merge(sources, &*target).await.expect("they merge");
        let (_, records) = Journal::open(target).await.expect("it opens");
        assert_eq!(records, [record(1, 9), record(3, 1), record(4, 5)]);
    }

    #[test]
    fn the_stored_format_is_unchanged() {
        let words = |words: &[u64]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<_>>();
        let stored = [vec![11], words(&[1, 2, 0]), vec![0], words(&[3, 4, 5, 0, 6, 7]), vec![0]].concat();
        assert_eq!(decode::<Record>(&stored).expect("it decodes"), record(2, 7));
    }
}
