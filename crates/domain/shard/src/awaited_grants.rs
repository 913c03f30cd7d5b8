//! Units for which requests wait until a grant commits.

use std::collections::BTreeMap;

use crate::pending::Pending;
use crate::queues::Place;
use crate::waiter::Waiter;
use tollgate_limiter::BucketId;

/// The requests of a shard that wait for a grant, summed up by bucket: whoever comes next waits behind them.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct AwaitedGrants {
    by_bucket: BTreeMap<BucketId, Waiting>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Waiting {
    /// The place behind all of them.
    place: Place,
    /// Units that may come back once they are granted, because they are only to be held.
    to_hold: u64,
}

impl AwaitedGrants {
    /// The sums of these requests.
    pub(crate) fn of<'a, W: Waiter + 'a>(pending: impl IntoIterator<Item = &'a Pending<W>>) -> Self {
        let mut grants = Self::default();
        pending.into_iter().for_each(|pending| grants.add(pending));
        grants
    }

    /// Another request waits.
    pub(crate) fn add<W: Waiter>(&mut self, pending: &Pending<W>) {
        let waiting =
            self.by_bucket.entry(pending.acquire.bucket).or_insert(Waiting { place: Place::HEAD, to_hold: 0 });

        // The leader counts the units of a permit from when it is asked for.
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

    /// The place of a request behind all that wait at its bucket. A look waits behind none of them.
    pub(crate) fn place_of<W: Waiter>(&self, pending: &Pending<W>) -> Place {
        let waiting = self.by_bucket.get(&pending.acquire.bucket).filter(|_| !pending.is_look());
        waiting.map_or(Place::HEAD, |waiting| waiting.place)
    }

    /// Units that are to be held, and may come back then.
    pub(crate) fn units_to_hold(&self, bucket: BucketId) -> u64 {
        self.by_bucket.get(&bucket).map_or(0, |waiting| waiting.to_hold)
    }
}
