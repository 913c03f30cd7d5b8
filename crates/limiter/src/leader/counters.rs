//! Decides requests and sizes grants for counters.
//!
//! A counter has one grant, which bounds both its count and the end of its window. A new leader starts from these
//! bounds, so a crash can raise the count and prolong the window, but never the reverse.

use super::advances::Advance;
use super::decision_context::DecisionContext;
use super::fitting::Fitting;
use super::pending_grants::PendingGrants;
use super::window_usages::WindowUsages;
use super::windows::assert_within_quota;
use crate::counter::{COUNTER_START, Count, Expiry};
use crate::state::LimitState;
use crate::window::{Quota, SliceGrant, WindowRule, WindowUsage};
use crate::{BucketId, BucketStatus, Decision, Planted, Refusal, ShardTime, SpentAt};

/// Minimum time by which the grant of an advance may outlast its window.
const MIN_SLACK_NS: i64 = 2_000_000_000;

/// The parameters of a counter.
#[derive(Clone, Copy)]
pub(super) struct Counter {
    pub(super) quota: Quota,
    pub(super) expiry: Expiry,
}

/// How a grant covers a count.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Cover {
    /// The count or its window exceeds the grant.
    Exceeded,
    /// Less than half of the advance is left.
    Low,
    /// The grant ends soon after the window, or needlessly late.
    Stale,
    /// The grant needs no change.
    Ample,
}

impl Counter {
    /// Returns the count after a hit. The window must not shrink while a deposed leader may still spend in it.
    #[inline]
    pub(super) fn hit(self, before: Option<Count>, units: u64, now: ShardTime, has_deposed: bool) -> Count {
        self.expiry.hit(before, units, now.plus(self.quota.window_ns()), !has_deposed)
    }

    /// Returns the status, in which `limit - remaining` is the count even if it exceeds a lowered quota.
    #[inline]
    pub(super) fn status(self, count: Option<Count>, now: ShardTime) -> BucketStatus {
        let (units, reset_after_ns) = count.map_or((0, 0), |count| (count.units, count.until.since(now)));
        let limit = self.quota.units().max(units);
        BucketStatus { limit, remaining: limit - units, retry_after_ns: 0, reset_after_ns }
    }

    /// Compares the count after a hit with the bucket's [`spendable`] grant.
    #[inline]
    pub(super) fn cover(self, grant: Option<SliceGrant>, count: Count, advance: Advance) -> Cover {
        let Some(grant) = grant.filter(|grant| count.units <= grant.units) else { return Cover::Exceeded };
        let slack_ns = grant.end.since(count.until);
        if Planted::CounterOutlivesGrant.is_made() {
            Cover::Ample
        } else if slack_ns < 0 {
            Cover::Exceeded
        } else if 2 * (grant.units - count.units) < advance.units.min(self.free(count.units)) {
            Cover::Low
        } else if slack_ns > self.slack_ns() || self.expiry == Expiry::FromLastHit && slack_ns < self.slack_ns() / 2 {
            Cover::Stale
        } else {
            Cover::Ample
        }
    }

    /// Returns the grant that replaces the `present` one, or `None` if the bucket has none and needs none.
    pub(super) fn grant_for(
        self,
        count: Option<Count>,
        present: Option<SliceGrant>,
        &Fitting { advance, request, .. }: &Fitting<'_>,
    ) -> Option<SliceGrant> {
        let Some(Count { units: spent, until, .. }) = count else {
            return present.map(|grant| SliceGrant { units: 0, ..grant });
        };

        let units = spent + advance.min(self.free(spent));
        if request.is_none() {
            let end = if advance == 0 { until } else { ShardTime::MAX };
            return present.map(|grant| SliceGrant { units: units.min(grant.units), end: end.min(grant.end), ..grant });
        }

        // An earlier end blocks the bucket until it commits, so a fixed window keeps the end that it has.
        let latest = if advance == 0 { until } else { until.plus(self.slack_ns()) };
        let is_fixed = self.expiry == Expiry::FromFirstHit;
        let end = if is_fixed { present.map_or(until, |grant| grant.end.clamp(until, latest)) } else { latest };
        assert!(until <= end, "the proposed grant ends at {end}, before {count:?}");
        Some(SliceGrant { start: COUNTER_START, end, units })
    }

    fn rule(self) -> WindowRule {
        WindowRule::Counter(self.quota, self.expiry)
    }

    fn free(self, spent: u64) -> u64 {
        self.quota.units().saturating_sub(spent)
    }

    /// The time by which a grant may outlast the window.
    fn slack_ns(self) -> i64 {
        match self.expiry {
            Expiry::FromFirstHit => MIN_SLACK_NS,
            Expiry::FromLastHit => MIN_SLACK_NS.max(self.quota.window_ns() / 10),
        }
    }
}

/// Returns the part of a counter's committed grant that the entry in flight does not revoke.
#[inline]
pub(super) fn spendable(granted: &LimitState, pending: &PendingGrants, bucket: BucketId) -> Option<SliceGrant> {
    let grant = granted.slices(bucket.key).first()?;
    Some(SliceGrant { units: pending.spendable_units(bucket, COUNTER_START, grant.units), ..*grant })
}

impl DecisionContext<'_> {
    pub(super) fn decide_counter(
        &mut self,
        counter: Counter,
        usages: &mut WindowUsages,
        has_deposed: bool,
    ) -> Decision {
        let (key, cost, now) = (self.input.bucket.key, self.input.cost, self.now);
        let (known, grants) = (usages.get(key), self.granted.slices(key));
        let is_new = known.is_none() && grants.is_empty();
        let before =
            known.map_or_else(|| WindowUsage::from_grants(counter.rule(), grants).count(now), |used| used.count(now));
        let status = counter.status(before, now);

        // The units of requests queued ahead count as taken now.
        let ahead = self.input.ahead;
        let fits = self.units_to_fit().saturating_add(ahead) <= status.remaining;
        if !fits || ahead > 0 {
            let queued = Some(ahead.min(status.remaining)).filter(|units| *units > 0);
            let status =
                counter.status(queued.map(|units| counter.hit(before, units, now, has_deposed)).or(before), now);
            let retry_after_ns = if fits { 1 } else { status.reset_after_ns.max(1) };
            return Decision::Denied(BucketStatus { retry_after_ns, ..status });
        }
        if self.only_reads() {
            return self.admitted(status, 0, SpentAt::Nothing);
        }
        if !self.fits_memory_cap(is_new) {
            return Decision::Refused(Refusal::NoRoom);
        }

        let after = counter.hit(before, cost, now, has_deposed);
        if !self.draw_on_counter(counter, after) && !self.draw_on_next_entry(is_new) {
            return Decision::Wait;
        }
        if !self.takes() {
            return self.admitted(status, 0, SpentAt::Nothing);
        }
        if is_new {
            self.reserve_memory();
        }
        usages.expand(counter.rule(), key, grants).set_count(after);
        assert_within_quota(after.units, counter.quota);

        // The receipt is refundable until `last_use`, so it cannot lower the count of a later window.
        let last_use = after.until.min(now.plus(counter.quota.window_ns())).plus(-1);
        self.admitted(counter.status(Some(after), now), cost, SpentAt::Slice { start: COUNTER_START, last_use })
    }

    /// Returns whether the leader may raise the counter to `count`, and renews its advance in time.
    fn draw_on_counter(&mut self, counter: Counter, count: Count) -> bool {
        let bucket = self.input.bucket;
        let Some(withheld) = self.withheld(Some(COUNTER_START)).and_then(|units| u64::try_from(units).ok()) else {
            return false;
        };
        let count = Count { units: count.units.saturating_add(withheld), ..count };
        let advance = self.advances.of(bucket);
        match counter.cover(spendable(self.granted, self.pending, bucket), count, advance) {
            Cover::Exceeded if self.needs_grant() => return false,
            _ if !self.takes() => {}
            Cover::Exceeded => self.request_advance(),
            Cover::Low => self.renew_advance(),
            Cover::Stale => _ = self.pending.request(bucket),
            Cover::Ample => {}
        }
        true
    }
}
