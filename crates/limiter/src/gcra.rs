//! The generic cell rate algorithm (GCRA, ITU-T I.371 annex A) on a virtual time axis.
//!
//! Each unit occupies one interval of the axis, `per / rate`. A request for `n` units at `now` occupies `(v −
//! n·interval, v]` with `v = max(arrival, now) + n·interval`, and fits if `v − now ≤ burst·interval`. If each interval
//! is spent at most once, any span of length `s` admits at most `burst + s/interval` units.
//!
//! The interval is an exact rational number of nanoseconds. The axis therefore counts in [`Ticks`], where the reduced
//! denominator is the number of ticks per nanosecond. A rate of three per second thus refills in exactly one second,
//! not two nanoseconds later.

use serde::{Deserialize, Serialize};

use crate::{LimitError, Planted, ShardTime};

/// Maximum refill time of a bucket (burst × interval) and maximum window length: 100 years. The clock ends in 2262, so
/// an instant plus two such spans fits in 63 bits until about 2060.
pub(crate) const MAX_SPAN_NS: i64 = 100 * 366 * crate::calendar::DAY_NS;

/// Maximum ticks per nanosecond. If a pace needs more, its interval is rounded up to a tick, by at most one part in
/// 2³².
const MAX_TICKS_PER_NS: i64 = 1 << 32;

/// An instant or a span of one pace's axis, in fractions of a nanosecond (see [`Pace`]).
pub(crate) type Ticks = i128;

/// Pace of a bucket: its rate and its capacity.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Pace {
    rate: u64,
    per_ns: i64,
    burst: u64,
    /// Ticks per unit: the numerator of the interval in nanoseconds.
    ticks_per_unit: i64,
    /// Ticks in a nanosecond: the denominator of the interval, 1 to 2³².
    ticks_per_ns: i64,
}

impl Pace {
    /// Creates a pace of `rate` units per `per_ns` nanoseconds, with a capacity of `burst` units.
    ///
    /// The pace is exact if `rate / gcd(rate, per_ns)` is at most 2³². Otherwise it is slower than requested by at most
    /// one part in 2³², and never faster.
    ///
    /// # Errors
    /// Returns an error if an argument is zero or out of range, the rate exceeds one unit per nanosecond, or the burst
    /// takes over 100 years to refill.
    pub fn new(rate: u64, per_ns: i64, burst: u64) -> Result<Self, LimitError> {
        if rate == 0 {
            return Err(LimitError::new("rate", "must be at least 1"));
        }

        if burst == 0 {
            return Err(LimitError::new("burst_limit", "must be at least 1"));
        }

        if !(1..=MAX_SPAN_NS).contains(&per_ns) {
            return Err(LimitError::new("per", "must be between 1ns and 100 years"));
        }

        if i128::from(rate) > i128::from(per_ns) {
            return Err(LimitError::new("rate", "must be at most 1000000000 a second"));
        }

        // Choose the tick size so that a unit is a whole number of ticks.
        let (ticks_per_unit, ticks_per_ns) = interval(rate as i64, per_ns);
        debug_assert!(ticks_per_unit >= ticks_per_ns, "interval is below one nanosecond");
        let pace = Self { rate, per_ns, burst, ticks_per_unit, ticks_per_ns };
        let longest = i128::from(MAX_SPAN_NS) * i128::from(ticks_per_ns);
        if i128::from(burst) * i128::from(ticks_per_unit) > longest {
            return Err(LimitError::new("burst_limit", "would take more than 100 years to refill at this rate"));
        }

        Ok(pace)
    }

    /// Units per [`Pace::per_ns`].
    pub fn rate(self) -> u64 {
        self.rate
    }

    /// The period of the rate, in nanoseconds.
    pub fn per_ns(self) -> i64 {
        self.per_ns
    }

    /// The number of units in a full bucket; at least 1.
    pub fn burst(self) -> u64 {
        self.burst
    }

    /// The emission interval, if it is a whole number of nanoseconds. A tick is then a nanosecond.
    #[inline]
    pub(crate) fn whole_interval_ns(self) -> Option<i64> {
        (self.ticks_per_ns == 1).then_some(self.ticks_per_unit)
    }

    /// GCRA's emission interval T in nanoseconds, rounded up; at least 1.
    #[inline]
    pub fn interval_ns(self) -> i64 {
        let Self { ticks_per_unit, ticks_per_ns, .. } = self;
        self.whole_interval_ns()
            .unwrap_or_else(|| ticks_per_unit / ticks_per_ns + i64::from(ticks_per_unit % ticks_per_ns != 0))
    }

    /// The time in which an empty bucket fills, in nanoseconds, rounded up.
    pub(crate) fn tolerance_ns(self) -> i64 {
        self.ceil_ns(self.tolerance())
    }

    /// Converts a shard time to ticks.
    pub(crate) fn ticks(self, at: ShardTime) -> Ticks {
        i128::from(at.nanos()) * i128::from(self.ticks_per_ns)
    }

    /// The first whole nanosecond at or after an instant of the axis.
    #[inline]
    pub(crate) fn at(self, ticks: Ticks) -> ShardTime {
        ShardTime::from_nanos(self.ceil_ns(ticks))
    }

    /// A span of the axis in nanoseconds, rounded up.
    #[inline]
    pub(crate) fn ceil_ns(self, ticks: Ticks) -> i64 {
        let per_ns = i128::from(self.ticks_per_ns);
        let ns = if per_ns == 1 { ticks } else { ticks.div_euclid(per_ns) + i128::from(ticks.rem_euclid(per_ns) != 0) };
        ns.clamp(i128::from(i64::MIN), i128::from(i64::MAX)) as i64
    }

    /// Length of `units` on the axis. A large debt saturates at [`MAX_SPAN_NS`] × 2.
    #[inline]
    pub(crate) fn span(self, units: u64) -> Ticks {
        let span = i128::from(self.ticks_per_unit) * i128::from(units);
        debug_assert!(span >= 0, "{units} units take {span} ticks");
        span.min(self.longest())
    }

    /// The end of the interval that `units` would take now.
    #[inline]
    pub(crate) fn end(self, arrival: Ticks, now: Ticks, units: u64) -> Ticks {
        arrival.max(now) + self.span(units)
    }

    /// Nanoseconds until the interval that ends at `end` fits, rounded up; 0 when it fits now.
    #[inline]
    pub(crate) fn wait_ns(self, end: Ticks, now: Ticks) -> i64 {
        self.ceil_ns((end - now - self.tolerance()).max(0))
    }

    /// Whole units that are left now.
    #[inline]
    pub(crate) fn remaining(self, arrival: Ticks, now: Ticks) -> u64 {
        let free = (self.tolerance() - (arrival.max(now) - now)).max(0);
        let units = self.units(free);
        debug_assert!(units <= self.burst, "{units} units are left of {}", self.burst);
        units
    }

    /// Converts a span to units, rounding down.
    #[inline]
    pub(crate) fn units(self, span: Ticks) -> u64 {
        // A 64-bit division is several times faster.
        match u64::try_from(span) {
            Ok(span) => span / self.ticks_per_unit.unsigned_abs(),
            Err(_) => (span / i128::from(self.ticks_per_unit)).clamp(0, i128::from(u64::MAX)) as u64,
        }
    }

    /// Converts a span to units, rounding up. A negative span has none.
    pub(crate) fn units_rounded_up(self, span: Ticks) -> u64 {
        let units = self.units(span);
        units.saturating_add(u64::from(self.span(units) < span))
    }

    /// Converts a span to the nearest number of units. Ties round down.
    pub(crate) fn nearest_units(self, span: Ticks) -> u64 {
        let unit = i128::from(self.ticks_per_unit);
        ((2 * span + unit - 1) / (2 * unit)).clamp(0, i128::from(u64::MAX)) as u64
    }

    /// The latest end of an interval that was taken at `taken`.
    pub(crate) fn latest_end(self, taken: ShardTime) -> Ticks {
        self.ticks(taken) + self.tolerance()
    }

    /// Returns the arrival time after refunding `units` of an interval that ends at `end`.
    ///
    /// The part before `now` has already refilled and is not refunded: `arrival − min(n·interval, max(0, end − now))`.
    pub(crate) fn refunded(self, arrival: Ticks, end: Ticks, units: u64, now: Ticks) -> Ticks {
        let refund = self.span(units).min((end - now).max(0));
        debug_assert!(refund >= 0, "refunding {units} units would charge {refund} ticks");
        arrival - if Planted::NaiveRefund.is_made() { self.span(units) } else { refund }
    }

    /// Returns whether the emission interval is longer than that of `other`.
    pub(crate) fn is_slower_than(self, other: Self) -> bool {
        let interval = |pace: Self| i128::from(pace.ticks_per_unit);
        interval(self) * i128::from(other.ticks_per_ns) > interval(other) * i128::from(self.ticks_per_ns)
    }

    /// Converts an instant to the axis of the pace `new`, which takes effect at `changed`. The number of spent units is
    /// preserved. A past instant does not move.
    pub(crate) fn rescaled(self, instant: Ticks, changed: ShardTime, new: Self, rounding: Rounding) -> Ticks {
        let ahead = instant - self.ticks(changed);
        if ahead <= 0 {
            return new.ticks(self.at(instant));
        }
        let (old_unit, new_unit) = (i128::from(self.ticks_per_unit), i128::from(new.ticks_per_unit));
        let part = (ahead % old_unit) * new_unit;
        let up = i128::from(rounding == Rounding::Up && part % old_unit != 0);

        // Rescale the whole units and the fraction separately to avoid overflow.
        let scaled = (ahead / old_unit).saturating_mul(new_unit).saturating_add(part / old_unit + up);
        debug_assert!(scaled >= 0, "rescaling moved an instant before the change");
        new.ticks(changed) + scaled.min(new.longest())
    }

    /// [`Pace::rescaled`] for an instant in whole nanoseconds, rounded up.
    pub(crate) fn rescaled_at(self, instant: ShardTime, changed: ShardTime, new: Self) -> ShardTime {
        if instant <= changed {
            return instant;
        }
        new.at(self.rescaled(self.ticks(instant), changed, new, Rounding::Up))
    }

    /// Maximum lead of the arrival time over now (GCRA's τ).
    pub(crate) fn tolerance(self) -> Ticks {
        i128::from(self.ticks_per_unit) * i128::from(self.burst)
    }

    /// The length at which spans saturate.
    fn longest(self) -> Ticks {
        i128::from(2 * MAX_SPAN_NS) * i128::from(self.ticks_per_ns)
    }
}

/// The rounding direction for a fraction of a tick.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Rounding {
    /// To the earlier instant, for refunds.
    Down,
    /// To the later instant, for usage.
    Up,
}

/// Numerator and denominator of the interval `per_ns / rate` in nanoseconds, rounded up where the denominator is too large.
fn interval(rate: i64, per_ns: i64) -> (i64, i64) {
    debug_assert!(rate > 0 && per_ns > 0, "{rate} units per {per_ns} ns");
    let divisor = greatest_common_divisor(rate, per_ns);
    let (numerator, denominator) = (per_ns / divisor, rate / divisor);
    if denominator <= MAX_TICKS_PER_NS {
        return (numerator, denominator);
    }
    let scaled = i128::from(numerator) * i128::from(MAX_TICKS_PER_NS);
    let denominator = i128::from(denominator);
    let rounded = scaled / denominator + i128::from(scaled % denominator != 0);
    (rounded as i64, MAX_TICKS_PER_NS)
}

/// Euclid's algorithm for two positive numbers.
fn greatest_common_divisor(left: i64, right: i64) -> i64 {
    if right == 0 { left } else { greatest_common_divisor(right, left % right) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn pace(rate: u64, per_ns: i64, burst: u64) -> Pace {
        Pace::new(rate, per_ns, burst).expect("a legal pace")
    }

    #[test]
    fn an_interval_is_a_fraction_in_lowest_terms_or_is_rounded_up() {
        for (rate, per_ns, expected) in [
            (10, SECOND, (SECOND / 10, 1)),
            (6, SECOND, (SECOND / 2, 3)),
            (9 * SECOND, 30 * SECOND, (10, 3)),
            (MAX_TICKS_PER_NS, MAX_TICKS_PER_NS + 1, (MAX_TICKS_PER_NS + 1, MAX_TICKS_PER_NS)),
            (MAX_TICKS_PER_NS + 1, MAX_TICKS_PER_NS + 2, (MAX_TICKS_PER_NS + 1, MAX_TICKS_PER_NS)),
        ] {
            assert_eq!(interval(rate, per_ns), expected, "{rate} per {per_ns} ns");
        }
    }

    #[test]
    fn an_invalid_pace_is_rejected_with_the_field_name() {
        let cases = [
            ((0, SECOND, 1), "rate"),
            ((1, 0, 1), "per"),
            ((1, -5, 1), "per"),
            ((1, SECOND, 0), "burst_limit"),
            ((1, 9_000_000_000_000_000_000, 1), "per"),
            ((1, i64::MAX, u64::MAX), "per"),
            ((1, MAX_SPAN_NS, 2), "burst_limit"),
            ((u64::MAX, SECOND, 1), "rate"),
            ((1, SECOND, u64::MAX), "burst_limit"),
        ];
        for ((rate, per_ns, burst), field) in cases {
            let error = Pace::new(rate, per_ns, burst).expect_err("must be rejected");
            assert_eq!(error.field, field, "{rate} per {per_ns} ns, burst {burst}: {error}");
        }
    }

    #[test]
    fn a_period_refills_exactly_the_rate_for_fractional_intervals() {
        // (rate, period, interval in whole nanoseconds, rounded up)
        let cases = [
            (3, SECOND, 333_333_334),
            (7, SECOND, 142_857_143),
            (999_999_999, SECOND, 2),
            (999_983, SECOND, 1_001),
            (1, SECOND, SECOND),
            (SECOND as u64, SECOND, 1),
            (3, 10, 4),
            (7, 86_400 * SECOND, 12_342_857_142_858),
        ];
        for (rate, per_ns, interval_ns) in cases {
            let pace = pace(rate, per_ns, rate);
            assert_eq!(pace.interval_ns(), interval_ns, "{rate} per {per_ns}");
            assert_eq!(pace.ceil_ns(pace.span(rate)), per_ns, "{rate} per {per_ns}");
            assert_eq!(pace.tolerance_ns(), per_ns, "{rate} per {per_ns}");
            assert_eq!(
                pace.remaining(pace.ticks(at(per_ns)), pace.ticks(at(per_ns - 1))),
                rate - 1,
                "{rate} per {per_ns}"
            );
        }
    }

    #[test]
    fn a_rounded_pace_is_slower_by_under_one_part_per_billion_and_never_faster() {
        let year = 365 * crate::calendar::DAY_NS;
        for rate in [10_000_000_000_000_019_u64, 31_535_999_999_999_999, 9_999_999_999_999_937] {
            let pace = pace(rate, year, 1_000);
            let units = 1_000_000_000_u64;
            let taken = pace.span(units) as f64 / pace.ticks_per_ns as f64;
            let exact = units as f64 * year as f64 / rate as f64;
            assert!(taken >= exact * (1.0 - 1e-15) && taken <= exact * (1.0 + 1e-9), "{rate}: {taken} for {exact}");
        }
    }

    fn at(ns: i64) -> ShardTime {
        ShardTime::from_nanos(ns)
    }

    #[test]
    fn available_units_round_down_and_reported_units_round_to_nearest() {
        let pace = pace(3, SECOND, 10);

        // Spans in thirds of a nanosecond, of which a unit takes a thousand million.
        let unit = i128::from(SECOND);
        let cases = [
            (0, 0, 0),
            (unit / 2, 0, 0),
            (unit / 2 + 1, 0, 1),
            (unit - 1, 0, 1),
            (unit, 1, 1),
            (unit + unit / 2, 1, 1),
            (10 * unit - 7, 9, 10),
        ];
        for (span, whole, nearest) in cases {
            assert_eq!((pace.units(span), pace.nearest_units(span)), (whole, nearest), "{span}");
        }
    }

    #[test]
    fn a_refund_excludes_refilled_units() {
        let pace = pace(1, SECOND, 10);
        let tick = |seconds: i64| pace.ticks(at(seconds * SECOND));

        // (arrival, end of the reservation, units refunded, now) → arrival
        let cases = [
            ("all of it lies ahead", (20, 20, 4, 10), 16),
            ("half of it has refilled", (12, 12, 4, 10), 10),
            ("all of it has refilled", (12, 9, 4, 10), 12),
            ("others spent after it", (18, 12, 4, 10), 16),
            ("nothing", (12, 12, 0, 10), 12),
            ("more than it ever was", (12, 12, u64::MAX, 10), 10),
        ];
        for (claim, (arrival, end, units, now), expected) in cases {
            assert_eq!(pace.refunded(tick(arrival), tick(end), units, tick(now)), tick(expected), "{claim}");
        }
    }

    #[test]
    fn a_changed_pace_preserves_usage() {
        let second = |seconds: i64| at(seconds * SECOND);
        let (slow, fast) = (pace(1, SECOND, 10), pace(10, SECOND, 10));
        assert_eq!(slow.rescaled_at(second(20), second(10), fast), second(11));
        assert_eq!(fast.rescaled_at(second(11), second(10), slow), second(20));
        assert_eq!(slow.rescaled_at(second(9), second(10), fast), second(9), "what has refilled stays refilled");
        assert!(slow.is_slower_than(fast) && !fast.is_slower_than(slow) && !slow.is_slower_than(slow));
    }

    #[test]
    fn a_changed_pace_rounds_usage_up_and_refunds_down() {
        let (thirds, sevenths) = (pace(3, SECOND, 10), pace(7, SECOND, 10));
        // One tick of a third is no whole number of ticks of a seventh.
        let instant = thirds.ticks(at(0)) + 1;
        let [down, up] = [Rounding::Down, Rounding::Up].map(|way| thirds.rescaled(instant, at(0), sevenths, way));
        assert_eq!((down, up), (1, 1), "a unit takes as many ticks of either");
        let halves = pace(2, 3, 10);
        let [down, up] = [Rounding::Down, Rounding::Up].map(|way| thirds.rescaled(instant, at(0), halves, way));
        assert_eq!((down, up), (0, 1));
    }

    #[test]
    fn arithmetic_at_the_ends_of_time_saturates() {
        let instants = [ShardTime::MIN, ShardTime::from_nanos(0), ShardTime::MAX];
        let fine = pace(31_535_999_999_999_999, 365 * crate::calendar::DAY_NS, 1);
        for widest in [pace(1, MAX_SPAN_NS, 1), fine] {
            for (arrival, now) in instants.into_iter().flat_map(|arrival| instants.map(|now| (arrival, now))) {
                let (from, at) = (widest.ticks(arrival), widest.ticks(now));
                let end = widest.end(from, at, u64::MAX);
                assert!(end >= at && widest.wait_ns(end, at) >= 0 && widest.remaining(from, at) <= 1);
                assert!(widest.at(end) >= now);
                let _ = widest.refunded(from, end, u64::MAX, at);
                for other in [pace(SECOND as u64, SECOND, 1), pace(1, MAX_SPAN_NS, 1), fine] {
                    let _ = widest.rescaled_at(arrival, now, other);
                }
            }
        }
    }
}
