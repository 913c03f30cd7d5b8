//! The fast path for the most common decisions: admissions from in-memory token buckets and counters, well within their
//! grants.

use super::arrivals::Arrivals;
use super::counters::{Counter, Cover, spendable};
use super::limit_usage::LimitUsage;
use super::token_buckets::{inline_reach, is_far_within, is_half_spent, is_renewal_due};
use super::{DecisionMode, Leader};
use crate::state::LimitState;
use crate::{Algorithm, BucketId, BucketStatus, Calendar, Key, Pace, ShardTime, State};

impl Leader {
    /// Admits `cost` units as [`Leader::charge`] would, but without a receipt. `None` changes nothing, and leaves the
    /// decision to that method.
    #[inline(always)]
    pub fn admit_warm(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        bucket: BucketId,
        cost: u64,
    ) -> Option<BucketStatus> {
        if !self.may_admit_warm(bucket, cost) {
            return None;
        }
        if !bucket.limit.is_inline() {
            return self.admit_warm_configured(
                mode,
                self.terms.horizon(bucket.limit, state.horizon()),
                now,
                bucket,
                cost,
            );
        }
        let granted = state.limit(bucket.limit)?;
        match granted.algorithm {
            Algorithm::TokenBucket(_) => self.admit_warm_inline(mode, granted, now, bucket, cost),
            _ => self.admit_warm_counter(mode, state, now, bucket, cost),
        }
    }

    /// Returns false for a peek, and while a change, reset or refund awaits its commit.
    #[inline]
    fn may_admit_warm(&self, bucket: BucketId, cost: u64) -> bool {
        cost > 0
            && self.limit_change.is_none()
            && !self.pending.is_resetting(bucket)
            && !self.pending.withheld.contains(bucket)
    }

    /// A configured token bucket is covered by the shard's horizon.
    #[inline]
    fn admit_warm_configured(
        &mut self,
        mode: DecisionMode,
        horizon: ShardTime,
        now: ShardTime,
        bucket: BucketId,
        cost: u64,
    ) -> Option<BucketStatus> {
        let LimitUsage::Paced(Algorithm::TokenBucket(pace), arrivals, _) = self.limits.get_mut(bucket.limit)? else {
            return None;
        };
        let (pace, takes, commit_ns) = (*pace, mode.takes(), self.options.commit_ns);
        let is_covered = |end| is_far_within(horizon, pace, end, commit_ns);
        let status = Admission { pace, key: bucket.key, now, cost, takes }.apply(arrivals, is_covered)?;

        // An active leader renews its horizon.
        self.active |= takes;
        Some(status)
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
        let LimitUsage::Paced(Algorithm::TokenBucket(pace), arrivals, _) = self.limits.get_mut(bucket.limit)? else {
            return None;
        };
        if self.inline_limits.table_of(bucket.key)? != bucket.limit || self.pending.is_removing(bucket.limit) {
            return None;
        }

        let ceiling = self.pending.spendable_ceiling(bucket, granted.ceiling(bucket.key)?);
        let horizon = granted.inline_horizon().filter(|horizon| now < inline_reach(*horizon, ceiling));
        if horizon.is_some_and(|horizon| is_renewal_due(horizon, ceiling, &self.options, now)) {
            return None;
        }

        let (pace, takes, commit_ns) = (*pace, mode.takes(), self.options.commit_ns);
        let is_covered = |end| {
            horizon.is_some_and(|horizon| is_far_within(inline_reach(horizon, ceiling), pace, end, commit_ns))
                || end <= ceiling && !is_half_spent(self.advances.of(bucket), pace, ceiling.since(end))
        };
        let status = Admission { pace, key: bucket.key, now, cost, takes }.apply(arrivals, is_covered)?;
        if takes && horizon.is_some() {
            self.allowances.note(bucket);
        }
        Some(status)
    }

    fn admit_warm_counter(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        bucket: BucketId,
        cost: u64,
    ) -> Option<BucketStatus> {
        // The debt of a local fallback can open a window beside a plain counter.
        if self.counter(state, bucket.key, now).is_some() {
            return None;
        }
        let LimitUsage::Windowed(Algorithm::FixedWindow(quota, Some(Calendar { expiry, .. })), usages) =
            self.limits.get_mut(bucket.limit)?
        else {
            return None;
        };
        let counter = Counter { quota: *quota, expiry: (*expiry)? };

        // A move clears the usage that it leaves behind, so an open window proves that the bucket is in this table.
        let used = usages.get_mut(bucket.key)?;
        let before = used.count(now)?;
        let after = counter.hit(Some(before), cost, now, state.has_deposed(now));
        if after.units > quota.units() {
            return None;
        }
        let grant = spendable(state.limit(bucket.limit)?, &self.pending, bucket);
        if counter.cover(grant, after, self.advances.of(bucket)) != Cover::Ample {
            return None;
        }

        let count = if mode.takes() { after } else { before };
        used.set_count(count);
        Some(counter.status(Some(count), now))
    }
}

/// A request at a token bucket.
#[derive(Clone, Copy)]
struct Admission {
    pace: Pace,
    key: Key,
    now: ShardTime,
    cost: u64,
    /// False for a check.
    takes: bool,
}

impl Admission {
    /// Admits the request if its bucket is in memory, its units fit now, and `is_covered` accepts their end.
    #[inline(always)]
    fn apply(self, arrivals: &mut Arrivals, is_covered: impl Fn(ShardTime) -> bool) -> Option<BucketStatus> {
        let (remaining, reset_after_ns) = match self.pace.whole_interval_ns() {
            Some(interval_ns) => self.apply_in_nanoseconds(arrivals.get_whole_mut(self.key)?, interval_ns, is_covered),
            None => self.apply_in_ticks(arrivals, is_covered),
        }?;
        Some(BucketStatus { limit: self.pace.burst(), remaining, retry_after_ns: 0, reset_after_ns })
    }

    /// Returns the remaining units, and the nanoseconds until the bucket is full.
    #[inline]
    fn apply_in_ticks(self, arrivals: &mut Arrivals, is_covered: impl Fn(ShardTime) -> bool) -> Option<(u64, i64)> {
        let (pace, now) = (self.pace, self.pace.ticks(self.now));
        let arrival = arrivals.update(pace, self.key, |arrival| {
            let end = pace.end(arrival, now, self.cost);
            (pace.wait_ns(end, now) == 0 && is_covered(pace.at(end))).then_some(if self.takes { end } else { arrival })
        })?;
        Some((pace.remaining(arrival, now), pace.ceil_ns((arrival - now).max(0))))
    }

    /// Like [`Admission::apply_in_ticks`], without its 128-bit arithmetic. The refill time of a burst fits in 64 bits.
    /// An end beyond the clock's range saturates, and no grant covers it.
    #[inline(always)]
    fn apply_in_nanoseconds(
        self,
        arrival: &mut ShardTime,
        interval_ns: i64,
        is_covered: impl Fn(ShardTime) -> bool,
    ) -> Option<(u64, i64)> {
        let Self { pace, now, cost, takes, .. } = self;
        (cost <= pace.burst()).then_some(())?;
        let tolerance_ns = interval_ns * pace.burst().cast_signed();
        let end = now.max(*arrival).plus(interval_ns * cost.cast_signed());
        (end.since(now) <= tolerance_ns && is_covered(end)).then_some(())?;
        if takes {
            let was_full = *arrival <= now;
            *arrival = end;

            // A full bucket is the common case, and its remaining units need no division.
            if was_full {
                return Some((pace.burst() - cost, end.since(now)));
            }
        }
        let used_ns = arrival.since(now).max(0);
        Some(((tolerance_ns - used_ns).cast_unsigned() / interval_ns.cast_unsigned(), used_ns))
    }
}
