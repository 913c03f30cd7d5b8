//! Per-bucket totals of the requests that wait for a grant to commit.

use std::collections::BTreeMap;

use crate::pending::Pending;
use crate::queues::Place;
use crate::waiter::Waiter;
use tollgate_limiter::BucketId;

/// Per-bucket totals of the requests that wait for a grant. New requests wait behind them.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct AwaitedGrants {
    by_bucket: BTreeMap<BucketId, Waiting>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Waiting {
    /// The position behind the last waiting request.
    place: Place,
    /// Units that will only be held once granted, and so may still be refunded.
    to_hold: u64,
    /// True if a request has no permit, so that the leader does not count its units yet.
    blocks_queue: bool,
}

impl AwaitedGrants {
    /// Computes the totals of these requests.
    pub(crate) fn of<'a, W: Waiter + 'a>(pending: impl IntoIterator<Item = &'a Pending<W>>) -> Self {
        let mut grants = Self::default();
        pending.into_iter().for_each(|pending| grants.add(pending));
        grants
    }

    /// Adds a waiting request.
    pub(crate) fn add<W: Waiter>(&mut self, pending: &Pending<W>) {
        let empty = Waiting { place: Place::HEAD, to_hold: 0, blocks_queue: false };
        let waiting = self.by_bucket.entry(pending.acquire.bucket).or_insert(empty);
        waiting.blocks_queue |= pending.permit.is_none();

        // The leader already counts a permit's units from the time it is requested.
        let units = if pending.permit.is_some() { 0 } else { pending.acquire.cost };
        if !pending.is_look() {
            waiting.place = waiting.place.behind(units);
        }
        let to_hold = if pending.acquire.hold.is_some() { pending.acquire.cost } else { 0 };
        waiting.to_hold = waiting.to_hold.saturating_add(to_hold);
    }

    /// Returns whether the bucket's wait queue is not empty.
    pub(crate) fn is_waiting(&self, bucket: BucketId) -> bool {
        self.by_bucket.contains_key(&bucket)
    }

    /// Returns whether the head of the bucket's queue could take the units that a request waits for.
    pub(crate) fn blocks_queue(&self, bucket: BucketId) -> bool {
        self.by_bucket.get(&bucket).is_some_and(|waiting| waiting.blocks_queue)
    }

    /// Returns a request's position behind its bucket's waiters. A request that takes nothing skips them.
    pub(crate) fn place_of<W: Waiter>(&self, pending: &Pending<W>) -> Place {
        if pending.is_look() { Place::HEAD } else { self.next_place(pending.acquire.bucket) }
    }

    /// Returns the position behind a bucket's last waiter.
    pub(crate) fn next_place(&self, bucket: BucketId) -> Place {
        self.by_bucket.get(&bucket).map_or(Place::HEAD, |waiting| waiting.place)
    }

    /// Units that will only be held once granted, and so may still be refunded.
    pub(crate) fn units_to_hold(&self, bucket: BucketId) -> u64 {
        self.by_bucket.get(&bucket).map_or(0, |waiting| waiting.to_hold)
    }
}
