//! Implements openraft's log storage interface on top of the node's storage.
//!
//! # Invariants
//!
//! - A vote, an append and a truncation complete only after their sync.
//! - The commit position is saved lazily, so the stored one may be behind. That only lengthens the replay.
//! - The cache is a contiguous suffix of the log, and holds every entry that is not durable yet.
//! - A write waits for capacity in the storage's queue, so a full disk blocks the group instead of stopping it.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_storage::{GroupId, LogBatch, MetadataKey, Storage, StorageError};

use crate::arrivals::RecordArrivals;
use crate::codec::{decode, encode};
use crate::events::{Events, GroupEvent};
use crate::planted::Planted;
use crate::type_config::{Entry, LogId, TypeConfig, Vote};

/// The size of the cache of recent decoded entries. Raft reads each entry again as soon as it commits.
const CACHE_BYTES: usize = 256 << 10;

/// How long an append may wait for its sync before the disk counts as stalled. A slower sync exceeds the timeout of
/// append requests several times over.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The log of one group. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    group: GroupId,
    storage: Arc<dyn Storage>,
    events: Arc<dyn Events>,
    shared: Arc<Shared>,
}

struct Shared {
    cached_log: Mutex<CachedLog>,
    /// Bytes appended since the log was last purged.
    bytes: AtomicU64,
    /// Set while a write is blocked on the storage queue.
    is_write_blocked: AtomicBool,
    arrivals: Arc<dyn RecordArrivals>,
}

#[derive(Default)]
struct CachedLog {
    vote: Option<Vote>,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// A contiguous cache of the latest entries and their encoded sizes. It includes all entries that are not durable
    /// yet.
    recent: BTreeMap<u64, (Entry, usize)>,
    recent_bytes: usize,
    /// The last index that is known to be durable.
    durable: u64,
    /// The start times of the appends that wait for their sync, oldest first.
    syncing: VecDeque<Instant>,
    /// The commit position, until a write carries it.
    unsaved_commit: Option<LogId>,
}

impl CachedLog {
    /// Marks the log as durable up to `last`. Does nothing if that entry was removed, because its index may be reused.
    fn mark_durable(&mut self, last: LogId) {
        if self.recent.get(&last.index).is_some_and(|(entry, _)| entry.log_id() == last) {
            self.durable = self.durable.max(last.index);
            self.trim();
        }
    }

    fn push(&mut self, entry: Entry, bytes: usize) {
        debug_assert!(
            self.last.is_none_or(|last| entry.index() == last.index + 1),
            "entry {} does not follow {:?}",
            entry.log_id(),
            self.last
        );
        self.last = Some(entry.log_id());
        self.recent_bytes += bytes;
        self.recent.insert(entry.index(), (entry, bytes));
    }

    /// Evicts the oldest durable entries until the cache is within its size limit.
    fn trim(&mut self) {
        while self.recent_bytes > CACHE_BYTES
            && let Some(oldest) = self.recent.first_entry()
            && *oldest.key() <= self.durable
        {
            self.recent_bytes -= oldest.remove().1;
        }
    }

    fn truncate_from(&mut self, index: u64, last: Option<LogId>) {
        debug_assert!(
            self.purged.is_none_or(|purged| purged.index < index),
            "log truncated at {index}, within the purged range: {:?}",
            self.purged
        );
        let removed = self.recent.split_off(&index);
        self.recent_bytes -= removed.values().map(|(_, bytes)| bytes).sum::<usize>();
        self.durable = self.durable.min(index.saturating_sub(1));
        self.last = last;
    }

    fn purge_to(&mut self, log_id: LogId) {
        debug_assert!(self.purged <= Some(log_id), "purge position regressed from {:?} to {log_id}", self.purged);
        let retained = self.recent.split_off(&(log_id.index + 1));
        self.recent = retained;
        self.recent_bytes = self.recent.values().map(|(_, bytes)| bytes).sum();
        self.purged = Some(log_id);
        self.last = self.last.max(self.purged);
    }
}

impl LogStore {
    /// Opens the log of `group`.
    pub(crate) async fn open(
        group: GroupId,
        storage: Arc<dyn Storage>,
        events: Arc<dyn Events>,
        arrivals: Arc<dyn RecordArrivals>,
    ) -> io::Result<Self> {
        let value = |key| storage.metadata(group, key);
        let vote = value(MetadataKey::Vote).map(|bytes| decode(&bytes)).transpose()?;
        let purged: Option<LogId> = value(MetadataKey::Purged).map(|bytes| decode(&bytes)).transpose()?;
        let mut cached_log = CachedLog { vote, purged, last: purged, ..CachedLog::default() };

        // Read the last entry, because elections compare its term.
        if let Some(bounds) = storage.log_bounds(group) {
            let last = bounds.end() - u64::from(Planted::LastRecordDropped.is_made() && bounds.end() > bounds.start());
            let entries = storage.entries(group, last..last + 1).await;
            if entries.is_ok() || !Planted::UnreadableLogIsEmpty.is_made() {
                let (_, bytes) = entries.map_err(io::Error::other)?.pop().ok_or_else(|| missing(last))?;
                cached_log.last = Some(decode::<Entry>(&bytes)?.log_id());
                cached_log.durable = last;
            }
        }

        let shared = Arc::new(Shared {
            cached_log: Mutex::new(cached_log),
            bytes: AtomicU64::new(0),
            is_write_blocked: AtomicBool::new(false),
            arrivals,
        });

        Ok(Self { group, storage, events, shared })
    }

    /// Bytes appended since the log was last purged, or since it was opened.
    pub(crate) fn bytes_since_purge(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// Returns whether writes are blocked because the disk and the write queue are full.
    pub(crate) fn is_write_blocked(&self) -> bool {
        self.shared.is_write_blocked.load(Ordering::Relaxed)
    }

    /// Returns whether an append has waited so long for its sync that this replica cannot help to commit.
    pub(crate) fn is_stalled(&self) -> bool {
        self.shared.cached_log.lock().syncing.front().is_some_and(|began| began.elapsed() > STALL_TIMEOUT)
    }

    /// Waits for capacity in the write queue, which blocks this Raft group. Writing to a full queue would stop the
    /// group permanently.
    async fn wait_for_capacity(&self) -> io::Result<()> {
        if Planted::FullDiskIsFatal.is_made() {
            return Ok(());
        }
        let mut capacity = self.storage.wait_for_capacity();
        if let Some(result) = (&mut capacity).now_or_never() {
            return result.map_err(io::Error::other);
        }
        self.shared.is_write_blocked.store(true, Ordering::Relaxed);
        let result = capacity.await;
        self.shared.is_write_blocked.store(false, Ordering::Relaxed);
        result.map_err(io::Error::other)
    }

    fn batch(&self, fill: impl FnOnce(&mut LogBatch, GroupId)) -> LogBatch {
        let mut batch = LogBatch::new();
        fill(&mut batch, self.group);
        batch
    }

    /// Waits until all earlier writes are durable.
    pub(crate) async fn synced(&self) -> io::Result<()> {
        self.storage.sync().await.map_err(io::Error::other)
    }

    /// Writes the commit position if no append has carried it. Losing it only lengthens the replay, so the write is not
    /// awaited, and is skipped if the queue is full.
    pub(crate) fn save_commit_position(&self) {
        let Some(committed) = self.shared.cached_log.lock().unsaved_commit.take() else { return };
        if self.storage.wait_for_capacity().now_or_never().is_some() {
            drop(self.storage.write(self.batch(|batch, group| {
                batch.put_metadata(group, MetadataKey::Committed, encode(&committed));
            })));
        }
    }

    async fn read_from_storage(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        let stored = self.storage.entries(self.group, from..to).await.map_err(io::Error::other)?;
        stored.iter().map(|(_, bytes)| decode(bytes).map_err(io::Error::from)).collect()
    }
}

fn missing(index: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("log entry {index} is missing"))
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (from, to) = bounds(&range);

        // Serve recent entries from the cache. Read older ones from disk, outside the lock.
        let (recent, stored_to) = {
            let cached_log = self.shared.cached_log.lock();
            let end = cached_log.last.map_or(0, |last| last.index + 1).min(to);
            let start = cached_log.purged.map_or(0, |purged| purged.index + 1).max(from);
            let first_recent = cached_log.recent.keys().next().copied().unwrap_or(end);
            let cached = start.max(first_recent);
            let recent: Vec<_> = if cached < end {
                cached_log.recent.range(cached..end).map(|(_, (entry, _))| entry.clone()).collect()
            } else {
                Vec::new()
            };

            (recent, first_recent.min(end))
        };

        debug_assert!(
            recent.first().is_none_or(|first| first.index() == stored_to.max(from)),
            "entries are missing between the stored and the recent ones"
        );
        let mut entries = if from < stored_to { self.read_from_storage(from, stored_to).await? } else { Vec::new() };
        entries.extend(recent);
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.cached_log.lock().vote)
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let cached_log = self.shared.cached_log.lock();
        Ok(LogState { last_purged_log_id: cached_log.purged, last_log_id: cached_log.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let batch = self.batch(|batch, group| {
            batch.put_metadata(group, MetadataKey::Vote, encode(vote));
        });

        debug_assert!(
            self.shared.cached_log.lock().vote.is_none_or(|known| known.leader_id.term <= vote.leader_id.term),
            "vote has a stale term: {vote}"
        );
        self.wait_for_capacity().await?;
        self.events.on(self.group.0, GroupEvent::Voting);

        // Sync the vote: a node that lost it in a crash could vote twice in one term.
        let written = self.storage.write(batch);
        let synced = self.storage.sync();
        written.await.map_err(io::Error::other)?;
        if !Planted::VoteNotSynced.is_made() {
            synced.await.map_err(io::Error::other)?;
        }

        self.shared.cached_log.lock().vote = Some(*vote);
        let (term, candidate) = (vote.leader_id.term, vote.leader_id.node_id);
        self.events.on(self.group.0, GroupEvent::Voted { term, candidate });
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // A write for each commit would wake the log's thread twice for each entry.
        let mut cached_log = self.shared.cached_log.lock();
        cached_log.unsaved_commit = committed.or(cached_log.unsaved_commit);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        if let Some(committed) = self.shared.cached_log.lock().unsaved_commit {
            return Ok(Some(committed));
        }
        let bytes = self.storage.metadata(self.group, MetadataKey::Committed);
        Ok(bytes.map(|bytes| decode(&bytes)).transpose()?)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let (Some(first), Some(last)) = (entries.first().map(Entry::index), entries.last().map(Entry::log_id)) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };

        self.wait_for_capacity().await?;
        let encoded: Vec<Vec<u8>> = entries.iter().map(encode).collect();
        let bytes: usize = encoded.iter().map(Vec::len).sum();
        self.shared.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        let began = Instant::now();
        let committed = {
            // Openraft reads entries back before they are durable, so cache them immediately. The callback acknowledges
            // them after the sync.
            let mut cached_log = self.shared.cached_log.lock();
            let leader = cached_log.vote.map(|vote| vote.leader_id);
            let arrived: Vec<_> =
                entries.iter().map(|entry| (entry.index(), Some(entry.log_id().leader_id) == leader)).collect();
            self.shared.arrivals.arrived(&arrived);
            entries.into_iter().zip(&encoded).for_each(|(entry, encoded)| cached_log.push(entry, encoded.len()));
            cached_log.syncing.push_back(began);
            cached_log.unsaved_commit.take()
        };

        let batch = self.batch(|batch, group| {
            batch.append(group, first, encoded);
            if let Some(committed) = committed {
                batch.put_metadata(group, MetadataKey::Committed, encode(&committed));
            }
        });

        let synced = if Planted::LogNotSynced.is_made() {
            self.storage.write(batch)
        } else if Planted::AcknowledgedBeforeSync.is_made() {
            (self.storage.write(batch), self.storage.sync()).0
        } else {
            self.storage.write_synced(batch)
        };
        let (group, shared, events) = (self.group, Arc::clone(&self.shared), Arc::clone(&self.events));
        synced.on_resolved(move |result| {
            shared.cached_log.lock().syncing.pop_front();
            let result = Planted::FailedSyncAcknowledged.swallow(result);
            if result.is_ok() {
                shared.cached_log.lock().mark_durable(last);
                let took_ns = i64::try_from(began.elapsed().as_nanos()).unwrap_or(i64::MAX);
                events.on(group.0, GroupEvent::Stored { took_ns });
            }

            callback.io_completed(result.map_err(|error: StorageError| io::Error::other(error)));
        });

        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let index = last_log_id.map_or(0, |last| last.index + 1);
        let batch = self.batch(|batch, group| {
            batch.truncate_from(group, index);
        });
        self.wait_for_capacity().await?;
        let written = self.storage.write(batch);
        self.shared.cached_log.lock().truncate_from(index, last_log_id);
        self.shared.arrivals.truncated_from(index);
        written.await.map_err(io::Error::other)?;

        // Sync, because a snapshot may be saved next. Truncated entries that reappeared after a power loss would
        // conflict with it on every start.
        self.synced().await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let batch = self.batch(|batch, group| {
            batch.put_metadata(group, MetadataKey::Purged, encode(&log_id)).purge_to(group, log_id.index);
        });
        self.wait_for_capacity().await?;
        self.shared.bytes.store(0, Ordering::Relaxed);
        self.shared.cached_log.lock().purge_to(log_id);
        self.storage.write(batch).await.map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use openraft::storage::RaftLogStorageExt;

    use super::*;
    use crate::arrivals::Arrivals;
    use crate::test_storage::{IgnoreEvents, TestStorage};
    use crate::type_config::leadership;

    async fn open(storage: Arc<dyn Storage>) -> LogStore {
        let arrivals = Arc::new(Arrivals::new(Arc::new(|| ())));
        LogStore::open(GroupId(1), storage, Arc::new(IgnoreEvents), arrivals).await.expect("memory does not fail")
    }

    fn log_id(term: u64, index: u64) -> LogId {
        LogId::new(leadership(term, 1), index)
    }

    async fn append(log: &mut LogStore, term: u64, indexes: std::ops::Range<u64>) {
        let entries: Vec<_> = indexes.map(|index| Entry::new_blank(log_id(term, index))).collect();
        log.blocking_append(entries).await.expect("memory does not fail");
    }

    /// Asserts the terms of the entries and the end of the log, as it runs and after a loss of power.
    async fn check(log: &LogStore, storage: &TestStorage, expected: &[(u64, u64)]) {
        let expected: Vec<_> = expected.iter().map(|(term, index)| log_id(*term, *index)).collect();
        for mut log in [log.clone(), open(Arc::new(storage.after_power_loss())).await] {
            let entries = log.try_get_log_entries(..).await.expect("memory does not fail");
            assert_eq!(entries.iter().map(Entry::log_id).collect::<Vec<_>>(), expected);
            let state = log.get_log_state().await.expect("memory does not fail");
            assert_eq!(state.last_log_id, expected.last().copied().or(state.last_purged_log_id));
        }
    }

    #[tokio::test]
    async fn appends_truncations_and_votes_survive_a_power_loss() {
        let storage = Arc::new(TestStorage::default());
        let mut log = open(Arc::clone(&storage) as _).await;
        append(&mut log, 1, 0..3).await;
        check(&log, &storage, &[(1, 0), (1, 1), (1, 2)]).await;

        log.truncate_after(Some(log_id(1, 0))).await.expect("memory does not fail");
        check(&log, &storage, &[(1, 0)]).await;

        append(&mut log, 2, 1..2).await;
        check(&log, &storage, &[(1, 0), (2, 1)]).await;

        log.save_vote(&Vote::new(3, 2)).await.expect("memory does not fail");
        let mut restarted = open(Arc::new(storage.after_power_loss())).await;
        assert_eq!(restarted.read_vote().await.expect("memory does not fail"), Some(Vote::new(3, 2)));
    }

    #[tokio::test]
    async fn the_commit_position_is_written_with_the_next_append_or_on_request() {
        let storage = Arc::new(TestStorage::default());
        let mut log = open(Arc::clone(&storage) as _).await;
        let saved =
            async || open(Arc::clone(&storage) as _).await.read_committed().await.expect("memory does not fail");
        append(&mut log, 1, 0..2).await;
        log.save_committed(Some(log_id(1, 1))).await.expect("memory does not fail");
        assert_eq!(log.read_committed().await.expect("memory does not fail"), Some(log_id(1, 1)));
        assert_eq!(saved().await, None);

        append(&mut log, 1, 2..3).await;
        log.save_committed(Some(log_id(1, 2))).await.expect("memory does not fail");
        assert_eq!(saved().await, Some(log_id(1, 1)));
        log.save_commit_position();
        assert_eq!(saved().await, Some(log_id(1, 2)));
    }

    #[tokio::test]
    async fn a_purged_log_retains_its_last_log_id() {
        let storage = Arc::new(TestStorage::default());
        let mut log = open(Arc::clone(&storage) as _).await;
        append(&mut log, 1, 0..3).await;

        // An installed snapshot may lie beyond the log.
        for (purged, remaining) in [(log_id(1, 1), &[(1, 2)][..]), (log_id(2, 7), &[])] {
            log.purge(purged).await.expect("memory does not fail");
            log.synced().await.expect("memory does not fail");
            check(&log, &storage, remaining).await;
            let mut restarted = open(Arc::new(storage.after_power_loss())).await;
            assert_eq!(restarted.get_log_state().await.expect("memory does not fail").last_purged_log_id, Some(purged));
        }
    }
}
