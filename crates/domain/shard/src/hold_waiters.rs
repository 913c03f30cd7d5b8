//! Queues requests whose denial depends on open holds.
//!
//! A request waits only for the holds that were open when it was denied. If all of those are confirmed, the denial was
//! right. Later holds therefore cannot keep it waiting, even if a flood always leaves one open.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tollgate_limiter::{BucketId, ShardTime};

use crate::holds::{Holds, Serial};
use crate::pending_acquire::PendingAcquire;

/// Maximum number of hold waiters per bucket. Further requests are denied immediately. Waiters count toward the shard's
/// in-flight limit, so this keeps one bucket from exhausting it.
const MAX_HOLD_WAITERS: usize = 1_024;

/// Per-bucket FIFO queues of requests that wait for holds to end.
#[derive(Debug)]
pub(crate) struct HoldWaiters<W> {
    /// Each request with the serial of the last hold that it waits for.
    by_bucket: BTreeMap<BucketId, VecDeque<(Serial, PendingAcquire<W>)>>,
    /// Buckets that may have regained units since their waiters were denied.
    woken: BTreeSet<BucketId>,
}

impl<W> Default for HoldWaiters<W> {
    fn default() -> Self {
        Self { by_bucket: BTreeMap::new(), woken: BTreeSet::new() }
    }
}

impl<W> HoldWaiters<W> {
    /// Returns whether the bucket's wait queue has capacity.
    pub(crate) fn has_capacity(&self, bucket: BucketId) -> bool {
        self.by_bucket.get(&bucket).is_none_or(|queue| queue.len() < MAX_HOLD_WAITERS)
    }

    /// Makes a request wait for the holds that are open now.
    pub(crate) fn join(&mut self, pending: PendingAcquire<W>, holds: &Holds) {
        self.by_bucket.entry(pending.acquire.bucket).or_default().push_back((holds.latest(), pending));
    }

    /// Records that a bucket may have regained units.
    pub(crate) fn wake(&mut self, bucket: BucketId) {
        if self.by_bucket.contains_key(&bucket) {
            self.woken.insert(bucket);
        }
    }

    /// Records that the limits have changed.
    pub(crate) fn wake_all(&mut self) {
        self.woken.extend(self.by_bucket.keys());
    }

    /// Returns whether [`HoldWaiters::take_woken`] has a result.
    pub(crate) fn is_any_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    /// Takes the waiters of all buckets that may have regained units.
    pub(crate) fn take_woken(&mut self) -> Vec<PendingAcquire<W>> {
        let queues = std::mem::take(&mut self.woken).into_iter().filter_map(|bucket| self.by_bucket.remove(&bucket));
        queues.flatten().map(|(_, pending)| pending).collect()
    }

    /// Takes a bucket's waiters whose holds have all been confirmed.
    pub(crate) fn take_confirmed(&mut self, bucket: BucketId, holds: &Holds) -> Vec<PendingAcquire<W>> {
        let Some(queue) = self.by_bucket.get_mut(&bucket) else { return Vec::new() };
        let oldest = holds.oldest(bucket).unwrap_or(Serial::MAX);
        let count = queue.partition_point(|(latest, _)| *latest < oldest);
        let taken = queue.drain(..count).map(|(_, pending)| pending).collect();
        if queue.is_empty() {
            self.by_bucket.remove(&bucket);
        }
        taken
    }

    /// The earliest deadline of all waiters.
    pub(crate) fn next_deadline(&self) -> Option<ShardTime> {
        self.by_bucket.values().flatten().filter_map(|(_, pending)| pending.hold_wait_until).min()
    }

    /// Buckets that have waiters.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = BucketId> + '_ {
        self.by_bucket.keys().copied()
    }

    /// A bucket's waiters, in order.
    pub(crate) fn requests_mut(&mut self, bucket: BucketId) -> impl Iterator<Item = &mut PendingAcquire<W>> {
        self.by_bucket.get_mut(&bucket).into_iter().flatten().map(|(_, pending)| pending)
    }

    /// Takes the selected waiters of one bucket.
    pub(crate) fn take_at(
        &mut self,
        bucket: BucketId,
        is_taken: impl Fn(&PendingAcquire<W>) -> bool,
    ) -> Vec<PendingAcquire<W>> {
        let queue = self.by_bucket.remove(&bucket).unwrap_or_default();
        let (taken, others): (VecDeque<_>, _) = queue.into_iter().partition(|(_, pending)| is_taken(pending));
        if !others.is_empty() {
            self.by_bucket.insert(bucket, others);
        }
        taken.into_iter().map(|(_, pending)| pending).collect()
    }

    /// Takes the selected waiters of all buckets.
    pub(crate) fn take_if(&mut self, is_taken: impl Fn(&PendingAcquire<W>) -> bool) -> Vec<PendingAcquire<W>> {
        let buckets: Vec<_> = self.buckets().collect();
        buckets.into_iter().flat_map(|bucket| self.take_at(bucket, &is_taken)).collect()
    }
}
