//! Queues requests whose denial depends on held units, which may still be refunded.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::pending::Pending;
use crate::queues::Place;
use crate::waiter::Waiter;
use tollgate_limiter::{BucketId, ShardTime};

/// Maximum number of hold waiters per bucket. Further requests get an immediate response. Waiters count toward the
/// shard's in-flight limit, so this keeps one bucket from exhausting it.
const MAX_WAITING: usize = 1_024;

/// Per-bucket FIFO queues of requests that wait for holds to end.
///
/// They are decided again, in order, whenever a hold on their bucket ends, and a final time at their deadline.
#[derive(Debug)]
pub(crate) struct HoldWaiters<W> {
    by_bucket: BTreeMap<BucketId, Line<W>>,
    /// Buckets where a hold may have ended since their first waiter was last decided.
    due: BTreeSet<BucketId>,
}

/// The requests that wait at one bucket.
#[derive(Debug)]
struct Line<W> {
    waiting: VecDeque<Pending<W>>,
    /// Total units that the requests would take.
    units: u64,
}

impl<W> Default for HoldWaiters<W> {
    fn default() -> Self {
        Self { by_bucket: BTreeMap::new(), due: BTreeSet::new() }
    }
}

impl<W> Default for Line<W> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), units: 0 }
    }
}

impl<W: Waiter> Line<W> {
    fn of(waiting: VecDeque<Pending<W>>) -> Self {
        let units = waiting.iter().fold(0, |sum: u64, pending| sum.saturating_add(pending.units()));
        Self { waiting, units }
    }

    fn take_if(&mut self, is_taken: impl Fn(&Pending<W>) -> bool) -> VecDeque<Pending<W>> {
        let (taken, others) = std::mem::take(&mut self.waiting).into_iter().partition(is_taken);
        *self = Self::of(others);
        taken
    }
}

impl<W: Waiter> HoldWaiters<W> {
    /// Returns whether the bucket's wait queue has capacity.
    pub(crate) fn has_room(&self, bucket: BucketId) -> bool {
        self.next_place(bucket).requests < MAX_WAITING
    }

    /// Puts a request behind all others of its bucket.
    pub(crate) fn join(&mut self, pending: Pending<W>) {
        let line = self.by_bucket.entry(pending.acquire.bucket).or_default();
        line.units = line.units.saturating_add(pending.units());
        line.waiting.push_back(pending);
        debug_assert!(line.waiting.len() <= MAX_WAITING, "a request joined a full wait queue");
    }

    /// Returns the position behind a bucket's last waiter.
    pub(crate) fn next_place(&self, bucket: BucketId) -> Place {
        let line = self.by_bucket.get(&bucket);
        line.map_or(Place::HEAD, |line| Place { units: line.units, requests: line.waiting.len() })
    }

    /// Returns whether the bucket's wait queue is empty.
    pub(crate) fn is_empty_at(&self, bucket: BucketId) -> bool {
        !self.by_bucket.contains_key(&bucket)
    }

    /// Returns whether the bucket's last waiter costs at most `cost`.
    pub(crate) fn ends_with_cost_within(&self, bucket: BucketId, cost: u64) -> bool {
        self.by_bucket.get(&bucket).and_then(|line| line.waiting.back()).is_some_and(|last| last.acquire.cost <= cost)
    }

    /// Marks a bucket's waiters as due after a hold has ended.
    pub(crate) fn wake(&mut self, bucket: BucketId) {
        if self.by_bucket.contains_key(&bucket) {
            self.due.insert(bucket);
        }
    }

    /// Marks all waiters as due after the limits have changed.
    pub(crate) fn wake_all(&mut self) {
        self.due.extend(self.by_bucket.keys());
    }

    /// True if any waiter is due for another decision.
    pub(crate) fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Takes all waiters of the next due bucket.
    pub(crate) fn take_due(&mut self) -> Option<(BucketId, VecDeque<Pending<W>>)> {
        let bucket = self.due.pop_first()?;
        Some((bucket, self.by_bucket.remove(&bucket).unwrap_or_default().waiting))
    }

    /// If a request still waits for units of the bucket, appends `behind` to its queue and returns `true`.
    pub(crate) fn wait_behind(&mut self, bucket: BucketId, behind: &mut VecDeque<Pending<W>>) -> bool {
        let Some(line) = self.by_bucket.get_mut(&bucket).filter(|line| line.units > 0) else { return false };
        let mut waiting = std::mem::take(&mut line.waiting);
        waiting.append(behind);
        *line = Line::of(waiting);
        true
    }

    /// Takes the waiters that have reached their deadline.
    pub(crate) fn take_ended(&mut self, now: ShardTime) -> Vec<Pending<W>> {
        self.take_if(|pending| pending.hold_until() <= now)
    }

    /// The earliest deadline of all waiters.
    pub(crate) fn next_end(&self) -> Option<ShardTime> {
        self.by_bucket.values().flat_map(|line| &line.waiting).map(Pending::hold_until).min()
    }

    /// Takes a bucket's cancelled requests.
    pub(crate) fn take_departed(
        &mut self,
        bucket: BucketId,
        has_departed: impl Fn(&Pending<W>) -> bool,
    ) -> VecDeque<Pending<W>> {
        let Some(line) = self.by_bucket.get_mut(&bucket) else { return VecDeque::new() };
        let departed = line.take_if(has_departed);
        if line.waiting.is_empty() {
            self.by_bucket.remove(&bucket);
        }
        departed
    }

    /// Buckets that have waiters.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = BucketId> + '_ {
        self.by_bucket.keys().copied()
    }

    /// A bucket's waiters, in order.
    pub(crate) fn requests_mut(&mut self, bucket: BucketId) -> impl Iterator<Item = &mut Pending<W>> {
        self.by_bucket.get_mut(&bucket).into_iter().flat_map(|line| line.waiting.iter_mut())
    }

    /// Takes all waiters.
    pub(crate) fn take_all(&mut self) -> Vec<Pending<W>> {
        self.take_if(|_| true)
    }

    fn take_if(&mut self, is_taken: impl Fn(&Pending<W>) -> bool) -> Vec<Pending<W>> {
        let taken = self.by_bucket.values_mut().flat_map(|line| line.take_if(&is_taken)).collect();
        self.by_bucket.retain(|_, line| !line.waiting.is_empty());
        taken
    }
}
