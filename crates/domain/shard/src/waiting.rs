//! Tracks all acquire requests that wait in a shard.

use std::collections::BTreeSet;

use crate::awaited_grants::AwaitedGrants;
use crate::hold_waiters::HoldWaiters;
use crate::pending::Pending;
use crate::queues::{Place, Queues};
use crate::request::Requester;
use crate::waiter::Waiter;
use tollgate_limiter::{BucketId, Planted, ShardTime};

/// Debug builds verify the totals of awaited grants for up to this many requests.
const MAX_COMPARED: usize = 64;

/// The requests of a shard that wait: for a grant, for their turn, or for the outcome of holds.
#[derive(Debug)]
pub(crate) struct WaitingRequests<W> {
    /// Requests that wait for a grant, in arrival order.
    for_grant: Vec<Pending<W>>,
    /// The sums of `for_grant`, by bucket.
    pub(crate) grants: AwaitedGrants,
    pub(crate) queues: Queues<Pending<W>>,
    pub(crate) for_holds: HoldWaiters<W>,
}

impl<W> Default for WaitingRequests<W> {
    fn default() -> Self {
        Self {
            for_grant: Vec::new(),
            grants: AwaitedGrants::default(),
            queues: Queues::default(),
            for_holds: HoldWaiters::default(),
        }
    }
}

impl<W: Waiter> WaitingRequests<W> {
    /// Returns a new request's position, behind all requests that wait at its bucket for a turn, a grant or holds.
    pub(crate) fn next_place(&self, pending: &Pending<W>) -> Place {
        let bucket = pending.acquire.bucket;
        let queued = self.queues.next_place(bucket);
        if pending.is_look() {
            return queued;
        }
        self.grants.place_of(pending).behind_all(queued).behind_all(self.for_holds.next_place(bucket))
    }

    /// Returns whether a new request is behind others that wait for their turn or for holds.
    pub(crate) fn has_queue_ahead_of(&self, pending: &Pending<W>) -> bool {
        let bucket = pending.acquire.bucket;
        self.queues.next_place(bucket) != Place::HEAD
            || !pending.is_look() && self.for_holds.next_place(bucket).units > 0
    }

    /// Units that will be held once their grant commits, plus the units requested by hold waiters.
    pub(crate) fn uncertain_units(&self, bucket: BucketId) -> u64 {
        self.grants.units_to_hold(bucket).saturating_add(self.for_holds.next_place(bucket).units)
    }

    /// Returns whether no request waits at a bucket.
    #[inline]
    pub(crate) fn is_empty_at(&self, bucket: BucketId) -> bool {
        let is_queued = self.queues.next_place(bucket) != Place::HEAD && !Planted::DirectOvertakes.is_made();
        !is_queued && !self.grants.is_waiting(bucket) && self.for_holds.is_empty_at(bucket)
    }

    /// Queues a request for the next grant.
    pub(crate) fn wait_for_grant(&mut self, pending: Pending<W>) {
        debug_assert!(pending.grant_until.is_some(), "the wait for a grant has a deadline");
        self.grants.add(&pending);
        self.for_grant.push(pending);
    }

    /// True if a request waits for a grant.
    pub(crate) fn awaits_grants(&self) -> bool {
        !self.for_grant.is_empty()
    }

    /// Applies [`Pending::extend_grant_wait`] after a commit.
    pub(crate) fn extend_grant_waits(&mut self, until: ShardTime) {
        self.for_grant.iter_mut().for_each(|pending| pending.extend_grant_wait(until));
    }

    /// Takes all requests that wait for a grant, in order.
    pub(crate) fn take_for_grant(&mut self) -> Vec<Pending<W>> {
        self.grants = AwaitedGrants::default();
        std::mem::take(&mut self.for_grant)
    }

    /// Takes the requests whose wait for a grant has timed out.
    pub(crate) fn take_overdue(&mut self, now: ShardTime) -> Vec<Pending<W>> {
        self.take_of_grants(|pending| pending.grant_until.is_some_and(|until| until <= now))
    }

    fn take_of_grants(&mut self, mut is_taken: impl FnMut(&Pending<W>) -> bool) -> Vec<Pending<W>> {
        let taken: Vec<_> = self.for_grant.extract_if(.., |pending| is_taken(pending)).collect();
        if !taken.is_empty() {
            self.grants = AwaitedGrants::of(&self.for_grant);
        }
        taken
    }

    /// Takes a bucket's cancelled requests.
    pub(crate) fn take_departed(
        &mut self,
        bucket: BucketId,
        has_departed: impl Fn(&Pending<W>) -> bool,
    ) -> Vec<Pending<W>> {
        let mut departed = self.queues.take_departed(bucket, &has_departed);
        departed.extend(self.for_holds.take_departed(bucket, &has_departed));
        if self.grants.is_waiting(bucket) {
            departed.extend(self.take_of_grants(|pending| pending.acquire.bucket == bucket && has_departed(pending)));
        }
        departed
    }

    /// The request of this requester that waits at a bucket.
    pub(crate) fn find(&mut self, bucket: BucketId, requester: Requester) -> Option<&mut Pending<W>> {
        let queued = self.queues.requests_mut(bucket).chain(self.for_holds.requests_mut(bucket));
        queued.chain(&mut self.for_grant).find(|pending| pending.waiter.requester() == requester)
    }

    /// Counts a tick for every request, and returns the buckets that have waiters.
    pub(crate) fn tick(&mut self) -> BTreeSet<BucketId> {
        let for_grant = self.for_grant.iter().map(|pending| pending.acquire.bucket);
        let buckets: BTreeSet<_> = for_grant.chain(self.queues.buckets()).chain(self.for_holds.buckets()).collect();
        self.for_grant.iter_mut().for_each(Pending::tick);
        for bucket in &buckets {
            self.queues.requests_mut(*bucket).chain(self.for_holds.requests_mut(*bucket)).for_each(Pending::tick);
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

    /// Wakes a bucket's waiters after a request ahead of them was decided.
    pub(crate) fn wake_behind(&mut self, bucket: BucketId, now: ShardTime) {
        self.for_holds.wake(bucket);

        // While nothing can be proposed, each step decides the grant waiters again, so waking their queue would spin.
        if !self.grants.is_waiting(bucket) {
            self.queues.wake(bucket, now);
        }
    }

    /// The earliest deadline or turn.
    pub(crate) fn next_wake(&self) -> Option<ShardTime> {
        let grants = self.for_grant.iter().filter_map(|pending| pending.grant_until);
        grants.chain(self.for_holds.next_end()).chain(self.queues.next_turn()).min()
    }

    /// Takes all requests that wait for a grant or for holds to end.
    pub(crate) fn take_undecided(&mut self) -> Vec<Pending<W>> {
        let mut undecided = self.take_for_grant();
        undecided.extend(self.for_holds.take_all());
        undecided
    }

    /// Takes all waiting requests.
    pub(crate) fn take_all(&mut self) -> Vec<Pending<W>> {
        let mut all = self.take_undecided();
        all.extend(std::mem::take(&mut self.queues).into_requests());
        all
    }

    /// Asserts in debug builds that the totals match the waiting requests.
    pub(crate) fn assert_consistent(&self) {
        debug_assert!(
            self.for_grant.len() > MAX_COMPARED || self.grants == AwaitedGrants::of(&self.for_grant),
            "the totals of awaited grants do not match the waiting requests"
        );
    }
}
