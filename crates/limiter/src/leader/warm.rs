//! The fast path for the most common decision: an admission from an in-memory token bucket, within the horizon.

use super::paced::is_far_within;
use super::spending::Spending;
use super::{DecisionMode, Leader};
use crate::{Algorithm, BucketId, BucketStatus, ShardTime, State};

impl Leader {
    /// Admits `cost` units as [`Leader::decide_in`] would, but without a receipt. `None` changes nothing, and leaves the
    /// decision to that method.
    #[inline]
    pub fn admit_warm(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        bucket: BucketId,
        cost: u64,
    ) -> Option<BucketStatus> {
        if cost == 0 || bucket.limit.is_inline() || self.reshaping.is_some() || self.wanted.is_resetting(bucket) {
            return None;
        }
        if self.wanted.withheld.contains(bucket) {
            return None;
        }
        let Spending::Paced(Algorithm::TokenBucket(pace), arrivals, _) = self.limits.get_mut(&bucket.limit)? else {
            return None;
        };
        let (pace, now, takes) = (*pace, pace.ticks(now), mode != DecisionMode::Check);

        let arrival = arrivals.update(pace, bucket.key, |arrival| {
            let end = pace.end(arrival, now, cost);
            let is_admitted = pace.wait_ns(end, now) == 0
                && is_far_within(state.horizon(), pace, pace.at(end), self.options.commit_ns);
            is_admitted.then_some(if takes { end } else { arrival })
        })?;
        self.active |= takes;
        Some(BucketStatus {
            limit: pace.burst(),
            remaining: pace.remaining(arrival, now),
            retry_after_ns: 0,
            reset_after_ns: pace.ceil_ns((arrival - now).max(0)),
        })
    }
}
