//! Quotas, time slices and usage counters for sliding, fixed and calendar windows.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::counter::{COUNTER_START, Count, Expiry};
use crate::gcra::MAX_SPAN_NS;
use crate::{Algorithm, Calendar, LimitError, ShardTime};

/// Number of slices in a sliding window. A unit can count for up to 1/32 of the window too long, but never expires
/// early.
const SLICES: i64 = 32;

/// A number of units per window, and the window's length.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Quota {
    units: u64,
    window_ns: i64,
}

/// Maximum units per window, and maximum permits per limit. JSON represents every integer up to this value exactly (RFC
/// 8259, section 6), and sums of usage stay far from overflow.
pub const MAX_UNITS: u64 = 1 << 53;

impl Quota {
    /// Creates a quota of `units` per window of `window_ns` nanoseconds.
    ///
    /// # Errors
    /// Returns an error if `units` is 0 or exceeds [`MAX_UNITS`], or if the window is not between 1 ns and 100 years.
    pub fn new(units: u64, window_ns: i64) -> Result<Self, LimitError> {
        if units == 0 {
            return Err(LimitError::new("rate", "must be at least 1"));
        }
        if units > MAX_UNITS {
            return Err(LimitError::new("rate", format!("must be at most {MAX_UNITS}")));
        }
        if !(1..=MAX_SPAN_NS).contains(&window_ns) {
            return Err(LimitError::new("per", "must be between 1ns and 100 years"));
        }
        Ok(Self { units, window_ns })
    }

    /// Maximum units per window; at least 1.
    pub fn units(self) -> u64 {
        self.units
    }

    /// The window's length in nanoseconds; at least 1.
    pub fn window_ns(self) -> i64 {
        self.window_ns
    }
}

/// Where windows begin and how long units count.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum WindowRule {
    Sliding(Quota),
    Fixed(Quota, Option<Calendar>),
    Counter(Quota, Expiry),
    /// The one window of a bucket whose calendar is [anchored](Calendar::anchored).
    Own(Quota, Slice),
}

/// A stretch of time whose units are counted together, `[start, end)`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Slice {
    pub(crate) start: ShardTime,
    pub(crate) end: ShardTime,
}

impl WindowRule {
    /// The rule of an algorithm that counts in windows.
    pub(crate) fn of(algorithm: &Algorithm) -> Option<Self> {
        match *algorithm {
            Algorithm::SlidingWindow(quota) => Some(Self::Sliding(quota)),
            Algorithm::FixedWindow(quota, Some(Calendar { expiry: Some(expiry), .. })) => {
                Some(Self::Counter(quota, expiry))
            }
            Algorithm::FixedWindow(quota, calendar) => Some(Self::Fixed(quota, calendar)),
            Algorithm::TokenBucket(_) | Algorithm::LeakyBucket(_) | Algorithm::Concurrency { .. } => None,
        }
    }

    pub(crate) fn quota(self) -> Quota {
        match self {
            Self::Sliding(quota) | Self::Fixed(quota, _) | Self::Counter(quota, _) | Self::Own(quota, _) => quota,
        }
    }

    /// Returns the rule for a bucket with its own number of units, which can be 0.
    pub(crate) fn with_units(mut self, units: u64) -> Self {
        let (Self::Sliding(quota) | Self::Fixed(quota, _) | Self::Counter(quota, _) | Self::Own(quota, _)) = &mut self;
        quota.units = units;
        self
    }

    /// Returns the calendar if each bucket has its own months in it.
    pub(crate) fn anchored_calendar(self) -> Option<Calendar> {
        if let Self::Fixed(_, calendar) = self { calendar.filter(|calendar| calendar.is_anchored()) } else { None }
    }

    /// Returns the nanoseconds by which the ends of the buckets' own months move on the shard's clock under `new`, so
    /// that they keep their dates.
    pub(crate) fn shift_ns(self, new: Self) -> i64 {
        let (Some(old), Some(new)) = (self.anchored_calendar(), new.anchored_calendar()) else { return 0 };
        new.shard_time(old.wall_time(ShardTime::from_nanos(0))).nanos()
    }

    /// Returns the slice that contains `at`. For a counter, it is that of a window that starts at `at`.
    pub(crate) fn slice(self, at: ShardTime) -> Slice {
        let slice = match self {
            Self::Sliding(quota) => aligned(at, (quota.window_ns / SLICES).max(1)),
            Self::Fixed(quota, None) => aligned(at, quota.window_ns),
            Self::Counter(quota, _) => Slice { start: COUNTER_START, end: at.plus(quota.window_ns) },
            Self::Own(_, slice) => return slice,
            Self::Fixed(_, Some(calendar)) => {
                let (start, end) = calendar.window(at);
                Slice { start, end }
            }
        };

        // The last slice is truncated at the end of the clock's range.
        debug_assert!((slice.start..=slice.end).contains(&at), "{slice:?} does not hold {at}");
        slice
    }

    /// Returns the last instant at which units taken at `now` are usable: `usable_ns` later, but within the current
    /// slice, where they count.
    pub(crate) fn last_use(self, now: ShardTime, usable_ns: i64) -> ShardTime {
        now.plus(usable_ns).min(self.slice(now).end.plus(-1)).max(now)
    }

    /// Returns when a slice's units stop counting, given its `last` use and its `end`.
    pub(crate) fn counts_until(self, last: ShardTime, end: ShardTime) -> ShardTime {
        match self {
            Self::Sliding(quota) => last.plus(quota.window_ns),
            Self::Fixed(..) | Self::Counter(..) | Self::Own(..) => end,
        }
    }

    /// Returns the latest time at which a grant stops counting, for a slice that ends at `end`.
    pub(crate) fn grant_counts_until(self, end: ShardTime) -> ShardTime {
        self.counts_until(end.plus(-1), end)
    }

    /// Returns whether both rules have the same slice boundaries, so that usage carries over unchanged.
    pub(crate) fn has_same_slices(self, other: Self) -> bool {
        match (self, other) {
            _ if self.anchored_calendar().and(other.anchored_calendar()).is_some() => true,
            (Self::Sliding(left), Self::Sliding(right)) => left.window_ns == right.window_ns,
            (Self::Fixed(left, left_calendar), Self::Fixed(right, right_calendar)) => {
                left.window_ns == right.window_ns && left_calendar == right_calendar
            }
            (Self::Counter(..), Self::Counter(..)) => true,
            (Self::Sliding(_) | Self::Fixed(..) | Self::Counter(..) | Self::Own(..), _) => false,
        }
    }
}

fn aligned(at: ShardTime, length_ns: i64) -> Slice {
    let start = at.nanos() - at.nanos().rem_euclid(length_ns).min(at.nanos().saturating_sub(i64::MIN));
    Slice { start: ShardTime::from_nanos(start), end: ShardTime::from_nanos(start.saturating_add(length_ns)) }
}

/// The units that a leader may spend, or must take as spent, in one slice.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct SliceGrant {
    pub(crate) start: ShardTime,
    pub(crate) end: ShardTime,
    pub(crate) units: u64,
}

/// The grants of a bucket. Most have one, which takes no allocation.
pub(crate) type SliceGrants = SmallVec<SliceGrant, 1>;

/// Units that a bucket has spent in the slices that still count.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct WindowUsage {
    /// Most buckets have one, which takes no allocation.
    slices: SmallVec<SliceUsage, 1>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct SliceUsage {
    start: ShardTime,
    /// When the slice's most recent unit expires. All its units count until then.
    until: ShardTime,
    units: u64,
}

impl WindowUsage {
    /// Returns the worst-case usage for these grants: all units, spent at the latest possible time.
    pub(crate) fn from_grants(rule: WindowRule, grants: &[SliceGrant]) -> Self {
        let taken = |grant: &SliceGrant| SliceUsage {
            start: grant.start,
            until: rule.grant_counts_until(grant.end),
            units: grant.units,
        };
        Self { slices: grants.iter().filter(|grant| grant.units > 0).map(taken).collect() }
    }

    /// Converts the usage to the boundaries of `new`. Units that still count at `changed` are treated as spent at that
    /// instant.
    pub(crate) fn rehomed(mut self, new: WindowRule, changed: ShardTime) -> Self {
        self.prune(changed);
        Self::spent_at(new, self.units(), changed)
    }

    /// Returns the usage of `units` that were all spent at one instant.
    pub(crate) fn spent_at(rule: WindowRule, units: u64, at: ShardTime) -> Self {
        let mut used = Self::default();
        if units > 0 {
            used.spend(rule, units, at);
        }
        used
    }

    /// Converts the usage to another rule at `now`. Between sliding windows, each unit keeps the same fraction of its
    /// lifetime, so switching back and forth does not prolong it.
    pub(crate) fn carried(self, old: WindowRule, new: WindowRule, now: ShardTime) -> Self {
        let (WindowRule::Sliding(before), WindowRule::Sliding(after)) = (old, new) else {
            return self.rehomed(new, now);
        };
        let mut carried = Self::default();
        for slice in self.slices.iter().filter(|slice| slice.units > 0) {
            let passed_ns = i128::from(before.window_ns - slice.until.since(now).clamp(0, before.window_ns));
            let passed_ns = passed_ns * i128::from(after.window_ns) / i128::from(before.window_ns);
            carried.spend(new, slice.units, now.plus(-(passed_ns as i64)));
        }
        carried
    }

    /// The instant at which a sliding window's units stop counting, if they are exactly those of its only grant.
    pub(crate) fn end_of_only(&self, rule: WindowRule, grants: &[SliceGrant]) -> Option<ShardTime> {
        let (WindowRule::Sliding(_), [used], [grant]) = (rule, self.slices.as_slice(), grants) else { return None };
        let is_same = (used.start, used.units) == (grant.start, grant.units);
        (is_same && used.until <= rule.grant_counts_until(grant.end)).then_some(used.until)
    }

    /// Returns whether a sliding window has several slices, and its last unit expires before a grant for it would.
    /// Grants cannot imply such usage, so a sweep need not look them up.
    pub(crate) fn has_several_exact_times(&self, rule: WindowRule) -> bool {
        let (WindowRule::Sliding(_), [_, .., last]) = (rule, self.slices.as_slice()) else { return false };
        last.until < rule.grant_counts_until(rule.slice(last.start).end)
    }

    /// Caps the expiry of all units at `end`.
    pub(crate) fn end_by(&mut self, end: ShardTime) {
        self.slices.iter_mut().for_each(|slice| slice.until = slice.until.min(end));
    }

    /// Moves the expiry of all units by `shift_ns`.
    pub(crate) fn shift(&mut self, shift_ns: i64) {
        self.slices.iter_mut().for_each(|slice| slice.until = slice.until.plus(shift_ns));
    }

    /// Returns the window that holds a fixed window's units.
    pub(crate) fn open_slice(&self, now: ShardTime) -> Option<Slice> {
        self.slices.iter().find(|slice| slice.until > now).map(|slice| Slice { start: slice.start, end: slice.until })
    }

    /// Drops expired slices.
    pub(crate) fn prune(&mut self, now: ShardTime) {
        self.slices.retain(|slice| slice.until > now);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    /// Units that count now.
    pub(crate) fn units(&self) -> u64 {
        self.slices.iter().fold(0, |sum, slice| sum.saturating_add(slice.units))
    }

    /// A value that changes with each use, but not when earlier slices expire.
    pub(crate) fn mark(&self) -> i64 {
        let marks = self.slices.iter().map(|slice| (slice.until, slice.units));
        marks.max().map_or(0, |(until, units)| until.nanos().wrapping_add(units.cast_signed()))
    }

    /// The start and the units of each slice.
    pub(crate) fn by_slice(&self) -> impl Iterator<Item = (ShardTime, u64)> {
        self.slices.iter().map(|slice| (slice.start, slice.units))
    }

    /// Units spent in the slice that begins at `start`.
    pub(crate) fn units_in(&self, start: ShardTime) -> u64 {
        self.slices.iter().find(|slice| slice.start == start).map_or(0, |slice| slice.units)
    }

    /// Nanoseconds until `units` more fit; 0 if they fit now. Call `prune` first.
    pub(crate) fn wait_ns(&self, rule: WindowRule, units: u64, now: ShardTime) -> i64 {
        // Expire slices in order until enough units are free.
        let mut excess = self.units().saturating_add(units).saturating_sub(rule.quota().units);
        if excess == 0 {
            return 0;
        }
        let mut leaving: SmallVec<_, { SLICES as usize }> =
            self.slices.iter().map(|slice| (slice.until, slice.units)).collect();
        leaving.sort_unstable();

        let mut wait_ns = 0;
        for (until, units) in leaving {
            if excess == 0 {
                break;
            }

            wait_ns = until.since(now).max(0);
            excess = excess.saturating_sub(units);
        }

        debug_assert!(wait_ns >= 0, "negative wait time");
        wait_ns
    }

    /// Nanoseconds until all usage has expired.
    pub(crate) fn reset_ns(&self, now: ShardTime) -> i64 {
        let ends = self.slices.iter().map(|slice| slice.until.since(now));
        ends.max().unwrap_or(0).max(0)
    }

    /// Returns the value of a counter, or `None` if its window is not open.
    #[inline]
    pub(crate) fn count(&self, now: ShardTime) -> Option<Count> {
        let open = self.slices.first().filter(|slice| slice.until > now)?;
        Some(Count { units: open.units, until: open.until })
    }

    /// Sets the value of a counter.
    #[inline]
    pub(crate) fn set_count(&mut self, Count { units, until }: Count) {
        self.slices = SmallVec::from([SliceUsage { start: COUNTER_START, until, units }]);
    }

    /// Spends `units` at `now`.
    pub(crate) fn spend(&mut self, rule: WindowRule, units: u64, now: ShardTime) {
        debug_assert!(units > 0, "cannot spend zero units");
        let Slice { start, end } = rule.slice(now);
        if let WindowRule::Counter(_, expiry) = rule {
            return self.set_count(expiry.hit(self.count(now), units, end, false));
        }
        let until = rule.counts_until(now, end);
        match self.slices.iter_mut().find(|slice| slice.start == start) {
            Some(slice) => {
                slice.until = slice.until.max(until);
                slice.units = slice.units.saturating_add(units);
            }
            None => self.slices.push(SliceUsage { start, until, units }),
        }
    }

    /// Refunds up to `units` to the slice that begins at `start`, unless it has expired. Returns the number refunded.
    pub(crate) fn refund(&mut self, start: ShardTime, units: u64, now: ShardTime) -> u64 {
        self.prune(now);
        let Some(slice) = self.slices.iter_mut().find(|slice| slice.start == start) else { return 0 };
        let refunded = units.min(slice.units);
        slice.units -= refunded;
        self.slices.retain(|slice| slice.units > 0);
        debug_assert!(refunded <= units, "refunded {refunded} of {units} units");
        refunded
    }

    /// Returns one grant per slice, equal to its exact usage.
    pub(crate) fn as_grants(&self, rule: WindowRule) -> impl Iterator<Item = SliceGrant> {
        self.slices.iter().map(move |&SliceUsage { start, until, units }| match rule {
            WindowRule::Sliding(_) => SliceGrant { start, end: rule.slice(start).end, units },
            WindowRule::Fixed(..) | WindowRule::Counter(..) | WindowRule::Own(..) => {
                SliceGrant { start, end: until, units }
            }
        })
    }

    /// Heap bytes used outside the table.
    pub(crate) fn heap_bytes(&self) -> usize {
        if self.slices.spilled() { self.slices.capacity() * size_of::<SliceUsage>() } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn at(ns: i64) -> ShardTime {
        ShardTime::from_nanos(ns)
    }

    #[test]
    fn windows_hold_their_first_instant_and_not_their_last() {
        let rule = WindowRule::Fixed(Quota::new(5, SECOND).expect("legal"), None);
        for (now, start) in [(0, 0), (SECOND - 1, 0), (SECOND, SECOND), (-1, -SECOND), (-SECOND, -SECOND)] {
            assert_eq!(rule.slice(at(now)), Slice { start: at(start), end: at(start + SECOND) }, "at {now}");
        }
    }

    #[test]
    fn a_sweep_skips_only_usage_that_no_grants_imply() {
        let quota = Quota::new(5, SLICES * SECOND).expect("legal");
        for (rule, spent_at, is_skipped) in [
            (WindowRule::Sliding(quota), &[0][..], false),
            (WindowRule::Sliding(quota), &[0, SECOND], true),
            (WindowRule::Sliding(quota), &[SECOND - 1, 2 * SECOND - 1], false),
            (WindowRule::Fixed(quota, None), &[0, SECOND], false),
        ] {
            let mut used = WindowUsage::default();
            spent_at.iter().for_each(|ns| used.spend(rule, 1, at(*ns)));
            assert_eq!(used.has_several_exact_times(rule), is_skipped, "{spent_at:?}");

            let grants: Vec<_> = used.as_grants(rule).collect();
            let is_implied =
                used == WindowUsage::from_grants(rule, &grants) || used.end_of_only(rule, &grants).is_some();
            assert_eq!(is_implied, !is_skipped, "{spent_at:?}");
        }
    }

    #[test]
    fn units_of_a_fixed_window_count_to_its_edge_and_no_longer() {
        let rule = WindowRule::Fixed(Quota::new(5, SECOND).expect("legal"), None);
        let mut used = WindowUsage::default();
        used.spend(rule, 5, at(SECOND - 1));
        assert_eq!(used.wait_ns(rule, 1, at(SECOND - 1)), 1);
        used.prune(at(SECOND));
        assert!(used.is_empty());
    }

    #[test]
    fn units_of_a_sliding_window_count_for_its_full_length() {
        let rule = WindowRule::Sliding(Quota::new(5, SECOND).expect("legal"));
        let mut used = WindowUsage::default();
        used.spend(rule, 3, at(100));
        used.spend(rule, 2, at(SECOND / 2));
        assert_eq!(used.wait_ns(rule, 1, at(SECOND / 2)), SECOND / 2 + 100);
        assert_eq!(used.wait_ns(rule, 4, at(SECOND / 2)), SECOND);
        used.prune(at(SECOND + 99));
        assert_eq!(used.units(), 5);
        used.prune(at(SECOND + 100));
        assert_eq!(used.units(), 2);
        used.prune(at(SECOND + SECOND / 2));
        assert_eq!(used.units(), 0);
    }

    #[test]
    fn arithmetic_at_the_ends_of_time_saturates() {
        for rule in [
            WindowRule::Sliding(Quota::new(MAX_UNITS, MAX_SPAN_NS).expect("legal")),
            WindowRule::Fixed(Quota::new(MAX_UNITS, MAX_SPAN_NS).expect("legal"), None),
            WindowRule::Fixed(Quota::new(MAX_UNITS, 1).expect("legal"), None),
        ] {
            for now in [ShardTime::MIN, at(0), ShardTime::MAX] {
                let mut used = WindowUsage::default();
                used.spend(rule, u64::MAX, now);
                used.spend(rule, u64::MAX, now);
                assert_eq!(used.units(), u64::MAX);
                assert!(used.wait_ns(rule, 1, now) >= 0 && used.reset_ns(now) >= 0);
            }
        }
    }
}
