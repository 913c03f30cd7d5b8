//! Decides requests and sizes ceilings for token buckets and leaky buckets.
//!
//! # Invariants
//!
//! - A charge for an admission leaves a token bucket's arrival time at most one burst ahead of now.
//! - A proposed ceiling is never below the bucket's arrival time.

use std::cell::LazyCell;

use super::allowances::{Headroom, TOP_UP_UNITS};
use super::arrivals::Arrivals;
use super::decision_context::DecisionContext;
use super::options::LeaderOptions;
use crate::gcra::Ticks;
use crate::refunds::Refunds;
use crate::state::CEILING_RETENTION_NS;
use crate::{BucketStatus, Decision, Pace, Planted, Refusal, ShardTime, SpentAt};

/// A grant is sized to last this many commit latencies at the bucket's refill rate.
const COMMITS_PER_GRANT: i64 = 20;

/// A grant grows by one unit each time the bucket uses this many units of its burst.
const USED_PER_GRANT: u64 = 8;

/// When a request may pass.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Passing {
    /// As long as the burst is not exceeded (token bucket).
    WithinBurst,
    /// After all earlier requests have drained (leaky bucket).
    OneByOne,
}

impl DecisionContext<'_> {
    pub(super) fn decide_paced(
        &mut self,
        pace: Pace,
        passing: Passing,
        arrivals: &mut Arrivals,
        refunds: &mut Refunds,
    ) -> Decision {
        let (key, now) = (self.input.bucket.key, pace.ticks(self.now));
        let known = arrivals.get(pace, key);
        let ceiling = LazyCell::new(|| self.granted.ceiling(key));
        let arrival = known.unwrap_or_else(|| pace.ticks(self.granted.start_from(*ceiling)));

        // Denials and peeks need no grant.
        let wait_ns = self.paced_wait_ns(pace, passing, arrival, self.units_to_fit());
        if wait_ns > 0 && !Planted::Canary.is_made() {
            return Decision::Denied(self.paced_status(pace, passing, arrival, wait_ns));
        }

        if self.only_reads() {
            return self.admitted(self.paced_status(pace, passing, arrival, 0), 0, SpentAt::Nothing);
        }

        let end = pace.end(arrival, self.last_use(pace), self.input.cost);
        let ceiling = *ceiling;
        let is_new = known.is_none() && ceiling.is_none();
        if self.input.inline.is_some() {
            self.use_inline_horizon(ceiling);
        }
        if !self.fits_memory_cap(is_new) {
            return Decision::Refused(Refusal::NoRoom);
        }

        // The request must also fit if the withheld refunds never commit.
        let withheld = self.withheld(None).filter(|ticks| *ticks == 0 || pace.wait_ns(end + ticks, now) == 0);
        let is_granted = withheld.is_some_and(|ticks| self.draw_on_grant(pace, pace.at(end + ticks), ceiling, is_new));
        if !is_granted && !self.draw_on_next_entry(is_new) {
            let last_use = self.last_use(pace);
            let fits = |units| pace.wait_ns(pace.end(arrival, last_use, units), now) == 0;
            return self.wait_for_grant(is_new, fits);
        }

        if !self.takes() {
            return self.admitted(self.paced_status(pace, passing, arrival, 0), 0, SpentAt::Nothing);
        }
        if is_new {
            self.reserve_memory();
        }

        if self.needs_no_entry(pace, end, self.granted.start_from(ceiling)) {
            arrivals.remove(key);
        } else {
            arrivals.set(pace, key, end);
        }

        if self.input.usable_ns > 0 {
            refunds.note_slice(self.granted.generation, key, end, self.last_use(pace));
        }

        if passing == Passing::WithinBurst && !Planted::Canary.is_made() {
            assert_within_burst(pace, end, now);
        }
        let spent = SpentAt::Interval { end: refunds.end_in_receipt(self.granted.generation, key, end) };
        self.admitted(self.paced_status(pace, passing, end, 0), self.input.cost, spent)
    }

    /// Applies the inline limit's horizon to the bucket, for as long as the state retains the bucket's ceiling. Renews
    /// both before they expire.
    fn use_inline_horizon(&mut self, ceiling: Option<ShardTime>) {
        let bucket = self.input.bucket;
        let (Some(horizon), Some(ceiling)) = (self.granted.inline_horizon(), ceiling) else {
            return;
        };
        let ceiling = self.pending.spendable_ceiling(bucket, ceiling);
        self.horizon = inline_reach(horizon, ceiling);
        if self.takes() && self.now < self.horizon {
            self.note_load();
            if is_renewal_due(horizon, ceiling, self.options, self.now) {
                self.pending.request_within(bucket, self.max_delay_ns());
            }
        }
    }

    /// Returns whether spending up to `end` uses up the bucket's grants exactly, so that the replicated state implies
    /// its usage. A bucket with a pending grant must stay in memory, or that grant would count as spent.
    fn needs_no_entry(&self, pace: Pace, end: Ticks, start: ShardTime) -> bool {
        let bucket = self.input.bucket;
        let whole = pace.at(end);
        let has_pending_grant = || self.pending.is_queued(bucket) || self.pending.is_in_flight(bucket);
        let is_start = self.horizon < whole && start == whole;
        is_start && Arrivals::is_whole(pace, end) && !has_pending_grant()
    }

    /// Returns the latest instant at which the units may be used. They must fit now but refill only from that instant,
    /// so the limit holds in every time span regardless of when they are used.
    fn last_use(&self, pace: Pace) -> Ticks {
        let usable_ns = if Planted::SlicesRefillEarly.is_made() { 0 } else { self.input.usable_ns };
        pace.ticks(self.now.plus(usable_ns))
    }

    /// Nanoseconds until `units` fit; 0 when they fit now.
    fn paced_wait_ns(&self, pace: Pace, passing: Passing, arrival: Ticks, units: u64) -> i64 {
        let now = pace.ticks(self.now);
        let queued = pace.end(arrival, now, self.input.ahead);
        let wait_ns = match passing {
            Passing::WithinBurst => pace.wait_ns(pace.end(queued, self.last_use(pace), units), now),
            Passing::OneByOne => pace.ceil_ns(queued - now),
        };
        if self.input.ahead > 0 { wait_ns.max(1) } else { wait_ns }
    }

    /// Returns whether the leader may spend up to `end`, and requests the next grant in advance.
    ///
    /// A bucket that refills less than a unit per horizon lead gets grants only on demand. It is used so rarely that
    /// memory matters more than latency.
    fn draw_on_grant(&mut self, pace: Pace, end: ShardTime, ceiling: Option<ShardTime>, is_new: bool) -> bool {
        // Fast path: most buckets are far within the horizon.
        let bucket = self.input.bucket;
        if is_far_within(self.horizon, pace, end, self.options.commit_ns) {
            return true;
        }

        // A ceiling that is being lowered counts as the lower one.
        let ceiling = ceiling.map(|ceiling| self.pending.spendable_ceiling(bucket, ceiling));
        let granted_until = ceiling.unwrap_or(ShardTime::MIN).max(self.horizon);
        let allowance =
            if self.now <= self.horizon { pace.span(self.allowances.units(bucket.limit, self.now)) } else { 0 };
        if end <= granted_until {
            if self.takes() && uses_horizon(pace, self.options) {
                self.request_next_ceiling(pace, end, granted_until, pace.ceil_ns(allowance));
            }
            return true;
        }
        if self.draw_on_allowance(
            pace.ticks(end) - pace.ticks(granted_until.max(self.granted.floor())),
            allowance,
            is_new,
        ) {
            return true;
        }

        let passes = !self.needs_grant() || Planted::SpendsBeforeCommit.is_made();
        if passes && self.takes() {
            self.note_load();
            self.pending.request_urgently(bucket);
        }
        passes
    }

    /// Requests the next grant of a bucket that has spent up to `end`, before it reaches `granted_until`.
    fn request_next_ceiling(&mut self, pace: Pace, end: ShardTime, granted_until: ShardTime, allowance_ns: i64) {
        let bucket = self.input.bucket;
        let Headroom { min_units, .. } = self
            .allowances
            .headroom(bucket.limit, &self.granted.algorithm, self.options.horizon_lead_ns)
            .within(self.durable.max_spare(bucket.limit));
        let units = units_per_grant(pace, pace.ticks(end), self.options, self.now).min(self.max_spare());
        let grantable_ns = latest_ceiling(pace, self.options, self.now).since(end).max(0);
        let reserve_ns = pace.ceil_ns(pace.span(units)).min(grantable_ns) / 2;

        // A slow bucket's top-up can wait to share a log entry with others.
        let max_delay_ns = if granted_until.since(end) < pace.ceil_ns(pace.span(min_units)) {
            // A bucket cannot spend the part of its grant that lies beyond its burst before that part has refilled.
            let unrefilled_ns = granted_until.since(self.now).saturating_sub(pace.tolerance_ns());
            (pace.interval_ns() / 4).max(unrefilled_ns / 2)
        } else if granted_until.since(end).saturating_add(allowance_ns) < reserve_ns {
            0
        } else {
            return;
        };
        self.note_load();
        self.pending.request_within(bucket, max_delay_ns);
    }

    fn paced_status(&self, pace: Pace, passing: Passing, arrival: Ticks, retry_after_ns: i64) -> BucketStatus {
        let now = pace.ticks(self.now);
        let remaining = match passing {
            Passing::WithinBurst => pace.remaining(arrival, now).saturating_sub(self.input.ahead),
            // Only a drained bucket admits immediately. Free queue space serves only waiting requests.
            Passing::OneByOne if arrival <= now && self.input.ahead == 0 => pace.burst(),
            Passing::OneByOne => 0,
        };
        // The units of requests queued ahead count as taken.
        let reset_after_ns = pace.ceil_ns(pace.end(arrival, now, self.input.ahead) - now);
        BucketStatus { limit: pace.burst(), remaining, retry_after_ns, reset_after_ns }
    }
}

/// Panics if an admission has moved a token bucket's arrival time to an `end` beyond its burst.
#[inline]
fn assert_within_burst(pace: Pace, end: Ticks, now: Ticks) {
    assert!(
        end - now <= pace.tolerance(),
        "an admission exceeds the burst: it ends {} ticks ahead in {pace:?}",
        end - now
    );
}

/// Returns whether a bucket can be evicted without loss, because it is full or has spent exactly its grants.
///
/// Grants are whole nanoseconds, so they cannot describe an arrival time that `is_rounded`.
pub(super) fn is_evictable(arrival: ShardTime, is_rounded: bool, start: ShardTime, now: ShardTime) -> bool {
    arrival.max(start) <= now || arrival == start && !is_rounded
}

/// Returns whether a bucket that has spent up to `end` needs no grant yet: the horizon covers its next unit, and half of the
/// grant of a bucket that spends as fast as it refills.
#[inline]
pub(super) fn is_far_within(horizon: ShardTime, pace: Pace, end: ShardTime, commit_ns: i64) -> bool {
    horizon.since(end) >= commit_ns.saturating_mul(COMMITS_PER_GRANT / 2).max(pace.interval_ns())
}

/// Returns whether a bucket that has spent up to `end` is so far below its `ceiling` that it requests no grant.
/// This overestimates half of [`units_per_grant`], which avoids the divisions.
#[inline]
pub(super) fn has_ample_grant(ceiling: ShardTime, pace: Pace, end: ShardTime, commit_ns: i64, now: ShardTime) -> bool {
    let by_usage_ns = end.since(now) / (2 * USED_PER_GRANT.cast_signed()) + 1;
    let top_up_ns = pace.interval_ns().saturating_mul(TOP_UP_UNITS.cast_signed());
    is_far_within(ceiling, pace, end, commit_ns) && ceiling.since(end) >= by_usage_ns.max(top_up_ns)
}

/// Returns the part of an inline limit's horizon that covers a bucket with this ceiling.
pub(super) fn inline_reach(horizon: ShardTime, ceiling: ShardTime) -> ShardTime {
    horizon.min(ceiling.plus(CEILING_RETENTION_NS))
}

/// Returns whether an inline limit's horizon or a bucket's ceiling expires soon.
pub(super) fn is_renewal_due(horizon: ShardTime, ceiling: ShardTime, options: &LeaderOptions, now: ShardTime) -> bool {
    horizon.since(now) < options.horizon_lead_ns / 2 || now.since(ceiling) > CEILING_RETENTION_NS / 2
}

/// Returns the size of a grant: the refill of 20 commit latencies, between one unit and a tenth of the burst.
///
/// A bucket that spends faster than it refills gets an eighth of its used burst, if that is more. A burst thus needs a
/// few grants instead of one per unit. A rarely used bucket gets only the requested units, which minimizes memory.
fn units_per_grant(pace: Pace, arrival: Ticks, options: &LeaderOptions, now: ShardTime) -> u64 {
    let earned = pace.units(pace.ticks(ShardTime::from_nanos(options.commit_ns.saturating_mul(COMMITS_PER_GRANT))));
    let used = if uses_horizon(pace, options) { pace.units((arrival - pace.ticks(now)).max(0)) } else { 0 };
    earned.max(used / USED_PER_GRANT).max(1).min((pace.burst() / 10).max(1))
}

/// Returns whether a unit refills within the horizon's lead. For slower buckets, saving memory outweighs saving a
/// commit.
pub(super) fn uses_horizon(pace: Pace, options: &LeaderOptions) -> bool {
    pace.interval_ns() <= options.horizon_lead_ns
}

/// Returns a lower ceiling, sized as if no request waited, if the current one exceeds both the usage and the horizon by
/// more than `max_excess` units. A crash may lose a smaller excess.
pub(super) fn lowered_ceiling(
    pace: Pace,
    arrival: Ticks,
    ceiling: ShardTime,
    max_excess: u64,
    horizon: ShardTime,
    options: &LeaderOptions,
    now: ShardTime,
) -> Option<ShardTime> {
    let by = pace.ticks(now.plus(options.commit_ns.saturating_mul(COMMITS_PER_GRANT)));
    let latest = pace.end(arrival.max(pace.ticks(horizon)), by, max_excess);
    (pace.ticks(ceiling) > latest).then(|| ceiling_for(pace, arrival, (0, 0), options, now).min(pace.at(latest)))
}

/// Returns the highest useful ceiling, which lets the bucket spend its entire burst 20 commit latencies from now.
fn latest_ceiling(pace: Pace, options: &LeaderOptions, now: ShardTime) -> ShardTime {
    let by = pace.ticks(now.plus(options.commit_ns.saturating_mul(COMMITS_PER_GRANT)));
    pace.at(pace.end(by, by, pace.burst()))
}

/// Returns the ceiling for `units` of waiting requests (0 if none waits), usable for `usable_ns`.
///
/// Requests that wait uncharged are decided after the commit, so their interval moves later by the commit latency.
fn ceiling_for(
    pace: Pace,
    arrival: Ticks,
    (units, usable_ns): (u64, i64),
    options: &LeaderOptions,
    now: ShardTime,
) -> ShardTime {
    let by = pace.ticks(now.plus(options.commit_ns.saturating_mul(COMMITS_PER_GRANT)).plus(usable_ns));
    let spare = units_per_grant(pace, arrival, options, now).saturating_sub(u64::from(units > 0));
    let latest = pace.ticks(latest_ceiling(pace, options, now));
    let ceiling = pace.end(arrival, by, units.saturating_add(spare)).min(latest).max(arrival);
    assert!(ceiling >= arrival, "the proposed ceiling {ceiling} is below the usage {arrival}");
    pace.at(ceiling)
}

/// Returns the ceiling for `units` of waiting requests, clamped to the bucket's headroom.
pub(super) fn with_headroom(
    pace: Pace,
    arrival: Ticks,
    (units, usable_ns): (u64, i64),
    headroom: Headroom,
    options: &LeaderOptions,
    now: ShardTime,
) -> ShardTime {
    let by = pace.ticks(now.plus(options.commit_ns.saturating_mul(COMMITS_PER_GRANT)).plus(usable_ns));
    let ahead = |spare: u64| pace.at(pace.end(arrival, by, units.max(1).saturating_add(spare.saturating_sub(1))));
    let ceiling = ceiling_for(pace, arrival, (units, usable_ns), options, now).min(ahead(headroom.max_units));
    if headroom.min_units == 0 {
        return ceiling;
    }

    // An empty bucket is granted the units that refill next, or a flood would cost an entry for each unit.
    let spare = if pace.remaining(arrival, pace.ticks(now)) < headroom.min_units {
        headroom.max_units
    } else {
        headroom.min_units
    };
    let refill_ns = pace.interval_ns().max(options.horizon_lead_ns / 2);
    let topped_up = ahead(spare).min(latest_ceiling(pace, options, now).plus(refill_ns));
    ceiling.max(topped_up)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "an admission exceeds the burst: it ends 10001 ticks ahead")]
    fn an_admission_one_tick_beyond_the_burst_panics() {
        let pace = Pace::new(1, 1_000, 10).expect("a legal pace");
        assert_within_burst(pace, pace.span(10), 0);
        assert_within_burst(pace, pace.span(10) + 1, 0);
    }
}
