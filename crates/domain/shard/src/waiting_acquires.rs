//! Tracks the acquire requests of a shard that are not decided yet.

use std::collections::BTreeSet;

use tollgate_limiter::{BucketId, Planted, ShardTime};

use crate::commit_wait::Timeouts;
use crate::hold_waiters::HoldWaiters;
use crate::pending_acquire::PendingAcquire;
use crate::queues::{QueuePosition, Queues};
use crate::requester::{Requester, Waiter};

/// The undecided requests of a shard. They wait for their turn, for the outcome of holds, or for a change to commit.
#[derive(Debug)]
pub(crate) struct WaitingAcquires<W> {
    pub(crate) queues: Queues<PendingAcquire<W>>,
    pub(crate) for_holds: HoldWaiters<W>,
    /// Requests whose limit or bucket is about to change, in arrival order. They are behind their bucket's queue.
    for_change: Vec<PendingAcquire<W>>,
    /// The buckets of `for_change`, and those whose queue waits for a change.
    changing: BTreeSet<BucketId>,
}

impl<W> Default for WaitingAcquires<W> {
    fn default() -> Self {
        let (queues, for_holds) = (Queues::default(), HoldWaiters::default());
        Self { queues, for_holds, for_change: Vec::new(), changing: BTreeSet::new() }
    }
}

impl<W: Waiter> WaitingAcquires<W> {
    /// Returns whether a new request at a bucket would overtake no other.
    #[inline]
    pub(crate) fn is_empty_at(&self, bucket: BucketId) -> bool {
        let is_queued = self.queues.next_position(bucket) != QueuePosition::HEAD && !Planted::DirectOvertakes.is_made();
        !is_queued && !self.is_changing(bucket)
    }

    /// Returns whether requests wait for a change of the bucket.
    #[inline]
    pub(crate) fn is_changing(&self, bucket: BucketId) -> bool {
        self.changing.contains(&bucket)
    }

    /// Returns whether requests wait for a change of any bucket.
    pub(crate) fn is_any_changing(&self) -> bool {
        !self.changing.is_empty()
    }

    /// Makes later requests at a bucket wait until [`WaitingAcquires::take_for_change`].
    pub(crate) fn mark_changing(&mut self, bucket: BucketId) {
        self.changing.insert(bucket);
    }

    /// Queues a request until the next commit.
    pub(crate) fn wait_for_change(&mut self, pending: PendingAcquire<W>) {
        debug_assert!(pending.change_wait.is_some(), "the wait for a change has a timeout");
        self.mark_changing(pending.acquire.bucket);
        self.for_change.push(pending);
    }

    /// Takes all requests that wait for a change, in order, and wakes the queues ahead of them.
    pub(crate) fn take_for_change(&mut self, now: ShardTime) -> Vec<PendingAcquire<W>> {
        std::mem::take(&mut self.changing).into_iter().for_each(|bucket| self.queues.wake(bucket, now));
        std::mem::take(&mut self.for_change)
    }

    /// Applies [`CommitWait::restart`](crate::commit_wait::CommitWait::restart) after a commit.
    pub(crate) fn restart_waits(&mut self, timeouts: Timeouts) {
        self.for_change.iter_mut().flat_map(|pending| &mut pending.change_wait).for_each(|wait| wait.restart(timeouts));
    }

    /// Takes the requests whose wait for a change has timed out.
    pub(crate) fn take_overdue(&mut self, timeouts: Timeouts) -> Vec<PendingAcquire<W>> {
        let is_overdue =
            |pending: &mut PendingAcquire<W>| pending.change_wait.is_some_and(|wait| wait.is_overdue(timeouts));
        self.for_change.extract_if(.., is_overdue).collect()
    }

    /// Takes a bucket's cancelled requests.
    pub(crate) fn take_cancelled(
        &mut self,
        bucket: BucketId,
        has_cancelled: impl Fn(&PendingAcquire<W>) -> bool,
    ) -> Vec<PendingAcquire<W>> {
        let mut cancelled = self.queues.take_cancelled(bucket, &has_cancelled);
        cancelled.extend(self.for_holds.take_at(bucket, &has_cancelled));
        if self.is_changing(bucket) {
            let is_taken = |pending: &mut PendingAcquire<W>| pending.acquire.bucket == bucket && has_cancelled(pending);
            cancelled.extend(self.for_change.extract_if(.., is_taken));
        }
        cancelled
    }

    /// The request of this requester that waits at a bucket.
    pub(crate) fn find(&mut self, bucket: BucketId, requester: Requester) -> Option<&mut PendingAcquire<W>> {
        let queued = self.queues.requests_mut(bucket).chain(self.for_holds.requests_mut(bucket));
        queued.chain(&mut self.for_change).find(|pending| pending.waiter.requester() == requester)
    }

    /// Counts a tick for every request, and returns the buckets that have waiters.
    pub(crate) fn tick(&mut self) -> BTreeSet<BucketId> {
        let changing = self.changing.iter().copied();
        let buckets: BTreeSet<_> = changing.chain(self.queues.buckets()).chain(self.for_holds.buckets()).collect();
        self.for_change.iter_mut().for_each(PendingAcquire::tick);
        for bucket in &buckets {
            self.queues
                .requests_mut(*bucket)
                .chain(self.for_holds.requests_mut(*bucket))
                .for_each(PendingAcquire::tick);
        }
        buckets
    }

    /// Wakes a bucket's queue and hold waiters, because it may have regained units.
    pub(crate) fn wake(&mut self, bucket: BucketId, now: ShardTime) {
        self.queues.wake(bucket, now);
        self.for_holds.wake(bucket);
    }

    /// Wakes all queues and hold waiters after the limits have changed.
    pub(crate) fn wake_all(&mut self, now: ShardTime) {
        self.queues.wake_all(now);
        self.for_holds.wake_all();
    }

    /// The earliest deadline or turn.
    pub(crate) fn next_wake(&self, timeouts: Timeouts) -> Option<ShardTime> {
        let changes = self.for_change.iter().filter_map(|pending| Some(pending.change_wait?.next_check(timeouts)));
        changes.chain(self.for_holds.next_deadline()).chain(self.queues.next_turn()).min()
    }

    /// Takes all requests that wait for a change or for holds to end.
    pub(crate) fn take_unqueued(&mut self) -> Vec<PendingAcquire<W>> {
        self.changing.clear();
        let mut unqueued = std::mem::take(&mut self.for_change);
        unqueued.extend(self.for_holds.take_if(|_| true));
        unqueued
    }

    /// Takes all waiting requests.
    pub(crate) fn take_all(&mut self) -> Vec<PendingAcquire<W>> {
        let mut all = self.take_unqueued();
        all.extend(std::mem::take(&mut self.queues).into_requests());
        all
    }
}
