//! The fast path for the most common decisions: admissions from in-memory token buckets and counters, well within their
//! grants.

use super::counted::{Counter, Cover, spendable};
use super::paced::{has_ample_grant, inline_reach, is_far_within, is_renewal_due};
use super::spending::Spending;
use super::{DecisionMode, Leader};
use crate::gcra::Ticks;
use crate::state::LimitState;
use crate::{Algorithm, BucketId, BucketStatus, Calendar, Pace, ShardTime, State};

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
        if cost == 0 || self.reshaping.is_some() || self.wanted.is_resetting(bucket) {
            return None;
        }
        if self.wanted.withheld.contains(bucket) {
            return None;
        }
        if bucket.limit.is_inline() {
            let granted = state.limit(bucket.limit)?;
            return match granted.algorithm {
                Algorithm::TokenBucket(_) => self.admit_warm_inline(mode, granted, now, bucket, cost),
                _ => self.admit_warm_counter(mode, state, now, bucket, cost),
            };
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
        Some(admitted(pace, arrival, now))
    }

    /// An inline token bucket is covered by its own ceiling, or by its limit's horizon.
    fn admit_warm_inline(
        &mut self,
        mode: DecisionMode,
        granted: &LimitState,
        now: ShardTime,
        bucket: BucketId,
        cost: u64,
    ) -> Option<BucketStatus> {
        let Spending::Paced(Algorithm::TokenBucket(pace), arrivals, _) = self.limits.get_mut(&bucket.limit)? else {
            return None;
        };
        if self.inline_limits.table_of(bucket.key)? != bucket.limit || self.wanted.is_removing(bucket.limit) {
            return None;
        }

        let ceiling = self.wanted.untrimmed(bucket, granted.ceiling(bucket.key)?);
        let horizon = granted.inline_horizon().filter(|horizon| now < inline_reach(*horizon, ceiling));
        if horizon.is_some_and(|horizon| is_renewal_due(horizon, ceiling, &self.options, now)) {
            return None;
        }

        let (pace, ticks, takes) = (*pace, pace.ticks(now), mode != DecisionMode::Check);
        let commit_ns = self.options.commit_ns;
        let is_covered = |end| {
            horizon.is_some_and(|horizon| is_far_within(inline_reach(horizon, ceiling), pace, end, commit_ns))
                || has_ample_grant(ceiling, pace, end, commit_ns, now)
        };
        let arrival = arrivals.update(pace, bucket.key, |arrival| {
            let end = pace.end(arrival, ticks, cost);
            (pace.wait_ns(end, ticks) == 0 && is_covered(pace.at(end))).then_some(if takes { end } else { arrival })
        })?;
        if takes && horizon.is_some() {
            self.allowances.note(bucket, cost);
        }
        Some(admitted(pace, arrival, ticks))
    }

    fn admit_warm_counter(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        bucket: BucketId,
        cost: u64,
    ) -> Option<BucketStatus> {
        let Spending::Windowed(Algorithm::FixedWindow(quota, Some(Calendar { expiry, .. })), uses) =
            self.limits.get_mut(&bucket.limit)?
        else {
            return None;
        };
        let counter = Counter { quota: *quota, expiry: (*expiry)? };

        // A move clears the usage that it leaves behind, so an open window proves that the bucket is in this table.
        let used = uses.get_mut(bucket.key)?;
        let before = used.count(now)?;
        let after = counter.hit(Some(before), cost, now, state.has_deposed(now));
        if after.units > quota.units() {
            return None;
        }
        let grant = spendable(state.limit(bucket.limit)?, &self.wanted, bucket);
        if counter.cover(grant, after, self.options.commit_ns) != Cover::Ample {
            return None;
        }

        let count = if mode == DecisionMode::Check { before } else { after };
        used.set_count(count);
        Some(counter.status(Some(count), now))
    }
}

#[inline]
fn admitted(pace: Pace, arrival: Ticks, now: Ticks) -> BucketStatus {
    BucketStatus {
        limit: pace.burst(),
        remaining: pace.remaining(arrival, now),
        retry_after_ns: 0,
        reset_after_ns: pace.ceil_ns((arrival - now).max(0)),
    }
}
