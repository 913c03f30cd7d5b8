//! Decides requests and sizes ceilings for token buckets and leaky buckets.
//!
//! # Invariants
//!
//! - A charge for an admission leaves a token bucket's arrival time at most one burst ahead of now.
//! - A proposed ceiling is never below the bucket's arrival time.

use std::cell::LazyCell;

use super::advances::Advance;
use super::arrivals::Arrivals;
use super::decision_context::DecisionContext;
use super::lost_allowances::refilled_at;
use super::options::LeaderOptions;
use crate::gcra::Ticks;
use crate::refunds::Refunds;
use crate::state::{CEILING_RETENTION_NS, LimitState};
use crate::{BucketStatus, Decision, Key, Pace, Planted, Refusal, ShardTime, SpentAt};

/// An advance starts no earlier than this many commit latencies from now. The time before is mostly gone when it commits.
const COMMITS_PER_GRANT: i64 = 20;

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
        let arrival =
            known.unwrap_or_else(|| pace.ticks(self.granted.start_from(*ceiling).max(refilled_at(self.lost, pace))));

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
            return Decision::Wait;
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
                self.pending.request(bucket);
            }
        }
    }

    /// Returns whether spending up to `end` uses up the bucket's grants exactly, so that the replicated state implies
    /// its usage. A bucket with a pending grant must stay in memory, or that grant would count as spent.
    fn needs_no_entry(&self, pace: Pace, end: Ticks, start: ShardTime) -> bool {
        let bucket = self.input.bucket;
        let whole = pace.at(end);
        let has_pending_grant = || self.pending.is_queued(bucket) || self.pending.is_in_flight(bucket);
        let is_start = self.horizon.max(self.granted.floor()) < whole && start == whole;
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

    /// Returns whether the leader may spend up to `end`, and renews its advance in time.
    fn draw_on_grant(&mut self, pace: Pace, end: ShardTime, ceiling: Option<ShardTime>, is_new: bool) -> bool {
        // Fast path: most buckets are far within the horizon.
        let bucket = self.input.bucket;
        if is_far_within(self.horizon, pace, end, self.options.commit_ns) {
            return true;
        }

        // A ceiling that is being lowered counts as the lower one.
        let ceiling = ceiling.map(|ceiling| self.pending.spendable_ceiling(bucket, ceiling));
        let granted_until = ceiling.unwrap_or(ShardTime::MIN).max(self.horizon);
        if end <= granted_until {
            if self.takes() {
                self.request_next_ceiling(pace, end, granted_until);
            }
            return true;
        }
        let allowance = if self.now <= self.horizon { pace.span(self.allowance()) } else { 0 };
        if self.draw_on_allowance(
            pace.ticks(end) - pace.ticks(granted_until.max(self.granted.floor())),
            allowance,
            is_new,
        ) {
            return true;
        }

        let passes = !self.needs_grant() || Planted::SpendsBeforeCommit.is_made();
        if passes && self.takes() {
            self.request_advance();
        }
        passes
    }

    /// Renews the advance of a bucket that has spent up to `end`, if less than half of it is left.
    fn request_next_ceiling(&mut self, pace: Pace, end: ShardTime, granted_until: ShardTime) {
        let advance = self.advances.of(self.input.bucket);
        let left_ns = granted_until.since(end);
        if is_half_spent(advance, pace, left_ns)
            && left_ns < latest_ceiling(pace, self.options, self.now).since(end) / 2
        {
            self.renew_advance();
        }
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
/// Grants are whole nanoseconds, so they cannot describe an arrival time that `is_rounded`. Nor does the floor describe
/// one, because a handover assumes that a bucket which was reset has only what its ceiling says.
pub(super) fn is_evictable(
    arrival: ShardTime,
    is_rounded: bool,
    granted: &LimitState,
    key: Key,
    now: ShardTime,
) -> bool {
    let start = granted.start(key);
    arrival.max(start) <= now || arrival == start && start > granted.floor() && !is_rounded
}

/// Returns whether a bucket that has spent up to `end` needs no grant yet: the horizon covers its next unit, and the
/// refill of ten commit latencies.
#[inline]
pub(super) fn is_far_within(horizon: ShardTime, pace: Pace, end: ShardTime, commit_ns: i64) -> bool {
    horizon.since(end) >= commit_ns.saturating_mul(COMMITS_PER_GRANT / 2).max(pace.interval_ns())
}

/// Returns whether less than half of an advance is left.
#[inline]
pub(super) fn is_half_spent(advance: Advance, pace: Pace, left_ns: i64) -> bool {
    advance.units > 0 && left_ns < pace.ceil_ns(pace.span(advance.units)) / 2
}

/// Returns the part of an inline limit's horizon that covers a bucket with this ceiling.
pub(super) fn inline_reach(horizon: ShardTime, ceiling: ShardTime) -> ShardTime {
    horizon.min(ceiling.plus(CEILING_RETENTION_NS))
}

/// Returns whether an inline limit's horizon or a bucket's ceiling expires soon.
pub(super) fn is_renewal_due(horizon: ShardTime, ceiling: ShardTime, options: &LeaderOptions, now: ShardTime) -> bool {
    horizon.since(now) < options.horizon_lead_ns / 2 || now.since(ceiling) > CEILING_RETENTION_NS / 2
}

/// Returns the highest useful ceiling. It lies a little beyond the burst, or a flood would cost an entry for each unit.
fn latest_ceiling(pace: Pace, options: &LeaderOptions, now: ShardTime) -> ShardTime {
    let refill_ns = pace.interval_ns().max(options.horizon_lead_ns / 2).min(options.horizon_lead_ns);
    advance_start(options, now).plus(pace.tolerance_ns()).plus(refill_ns)
}

fn advance_start(options: &LeaderOptions, now: ShardTime) -> ShardTime {
    now.plus(options.commit_ns.saturating_mul(COMMITS_PER_GRANT))
}

/// Returns the ceiling that covers the usage and `units` more.
pub(super) fn ceiling_for(
    pace: Pace,
    arrival: Ticks,
    units: u64,
    options: &LeaderOptions,
    now: ShardTime,
) -> ShardTime {
    let start = arrival.max(pace.ticks(advance_start(options, now)));

    // A part of a unit cannot be spent, but a crash would lose it.
    let units = units.min(pace.units((pace.ticks(latest_ceiling(pace, options, now)) - start).max(0)));
    pace.at(if units == 0 { arrival } else { pace.end(start, start, units) })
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
