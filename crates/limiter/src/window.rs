//! Counting windows: sliding, fixed, calendar.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::gcra::MAX_SPAN_NS;
use crate::{Algorithm, Calendar, LimitError, ShardTime};

/// Into how many slices a sliding window is cut. The price is at most 1/32 of the window's length, by which units may be
/// counted too long; never too short.
const SLICES: i64 = 32;

/// Units in each window of some length.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Quota {
    units: u64,
    window_ns: i64,
}

/// The most units of a window, and the most permits of a limit: the largest number up to which JSON can express every integer (RFC 8259,
/// section 6). Sums of what is spent stay far from where they would overflow.
pub const MAX_UNITS: u64 = 1 << 53;

impl Quota {
    /// `units` in each window of `window_ns` nanoseconds.
    ///
    /// # Errors
    /// No units, more than [`MAX_UNITS`], or a window that is not between 1 ns and 100 years.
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

    /// The most units in a window; at least 1.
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
            Algorithm::FixedWindow(quota, calendar) => Some(Self::Fixed(quota, calendar)),
            Algorithm::TokenBucket(_) | Algorithm::LeakyBucket(_) | Algorithm::Concurrency { .. } => None,
        }
    }

    pub(crate) fn quota(self) -> Quota {
        match self {
            Self::Sliding(quota) | Self::Fixed(quota, _) => quota,
        }
    }

    /// The slice that holds `at`.
    pub(crate) fn slice(self, at: ShardTime) -> Slice {
        let slice = match self {
            Self::Sliding(quota) => aligned(at, (quota.window_ns / SLICES).max(1)),
            Self::Fixed(quota, None) => aligned(at, quota.window_ns),
            Self::Fixed(_, Some(calendar)) => {
                let (start, end) = calendar.window(at);
                Slice { start, end }
            }
        };

        // Where the clock ends, so does the last slice.
        debug_assert!((slice.start..=slice.end).contains(&at), "{slice:?} does not hold {at}");
        slice
    }

    /// The latest instant at which units may be used that are taken at `now` and wanted for `usable_ns`: they count in the slice that is now.
    pub(crate) fn last_use(self, now: ShardTime, usable_ns: i64) -> ShardTime {
        now.plus(usable_ns).min(self.slice(now).end.plus(-1)).max(now)
    }

    /// Until when units that were last spent at `last`, in a slice that ends at `end`, count.
    pub(crate) fn counts_until(self, last: ShardTime, end: ShardTime) -> ShardTime {
        match self {
            Self::Sliding(quota) => last.plus(quota.window_ns),
            Self::Fixed(..) => end,
        }
    }

    /// Until when units granted for a slice that ends at `end` may count.
    pub(crate) fn grant_counts_until(self, end: ShardTime) -> ShardTime {
        self.counts_until(end.plus(-1), end)
    }

    /// True if both cut time alike, so that what is counted under one is counted rightly under the other.
    pub(crate) fn cuts_like(self, other: Self) -> bool {
        match (self, other) {
            (Self::Sliding(left), Self::Sliding(right)) => left.window_ns == right.window_ns,
            (Self::Fixed(left, left_calendar), Self::Fixed(right, right_calendar)) => {
                left.window_ns == right.window_ns && left_calendar == right_calendar
            }
            (Self::Sliding(_), Self::Fixed(..)) | (Self::Fixed(..), Self::Sliding(_)) => false,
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
pub(crate) type SliceGrants = SmallVec<[SliceGrant; 1]>;

/// Units that a bucket has spent in the slices that still count.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct WindowUse {
    /// Most buckets have one, which takes no allocation.
    slices: SmallVec<[SliceUse; 1]>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct SliceUse {
    start: ShardTime,
    /// All its units count for as long as the one that was spent last.
    until: ShardTime,
    units: u64,
}

impl WindowUse {
    /// Units to take as spent when only the grants are known: all of them, as late as could be.
    pub(crate) fn from_grants(rule: WindowRule, grants: &[SliceGrant]) -> Self {
        let taken = |grant: &SliceGrant| SliceUse {
            start: grant.start,
            until: rule.grant_counts_until(grant.end),
            units: grant.units,
        };
        Self { slices: grants.iter().filter(|grant| grant.units > 0).map(taken).collect() }
    }

    /// The same use where time is cut by `new` from `changed` on: what counted then counts in the slice that holds the change, as if it
    /// had been spent at that moment.
    pub(crate) fn rehomed(mut self, new: WindowRule, changed: ShardTime) -> Self {
        self.prune(changed);
        let mut rehomed = Self::default();
        if !self.is_empty() {
            rehomed.spend(new, self.units(), changed);
        }
        debug_assert!(rehomed.slices.len() <= 1, "all of it counts in the slice that holds the change");
        rehomed
    }

    /// The same use under another rule, from `now` on. In a sliding window each unit has the same part of its time left as before, so that changing
    /// back and forth does not keep it for longer.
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

    /// Lets nothing count beyond `end`.
    pub(crate) fn end_by(&mut self, end: ShardTime) {
        self.slices.iter_mut().for_each(|slice| slice.until = slice.until.min(end));
    }

    /// Forgets the slices that no longer count.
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

    /// The start and the units of each slice.
    pub(crate) fn by_slice(&self) -> impl Iterator<Item = (ShardTime, u64)> {
        self.slices.iter().map(|slice| (slice.start, slice.units))
    }

    /// Units spent in the slice that begins at `start`.
    pub(crate) fn units_in(&self, start: ShardTime) -> u64 {
        self.slices.iter().find(|slice| slice.start == start).map_or(0, |slice| slice.units)
    }

    /// Nanoseconds until `units` more fit; 0 when they fit now. Expects a pruned use.
    pub(crate) fn wait_ns(&self, rule: WindowRule, units: u64, now: ShardTime) -> i64 {
        // Slices leave the window one after the other, until enough units have left with them.
        let mut excess = self.units().saturating_add(units).saturating_sub(rule.quota().units);
        if excess == 0 {
            return 0;
        }
        let mut leaving: SmallVec<[_; SLICES as usize]> =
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

        debug_assert!(wait_ns >= 0, "units leave a window in the future");
        wait_ns
    }

    /// Nanoseconds until nothing counts any more.
    pub(crate) fn reset_ns(&self, now: ShardTime) -> i64 {
        let ends = self.slices.iter().map(|slice| slice.until.since(now));
        ends.max().unwrap_or(0).max(0)
    }

    /// Spends `units` at `now`.
    pub(crate) fn spend(&mut self, rule: WindowRule, units: u64, now: ShardTime) {
        debug_assert!(units > 0, "nothing is spent of a window");
        let Slice { start, end } = rule.slice(now);
        let until = rule.counts_until(now, end);
        match self.slices.iter_mut().find(|slice| slice.start == start) {
            Some(slice) => {
                slice.until = slice.until.max(until);
                slice.units = slice.units.saturating_add(units);
            }
            None => self.slices.push(SliceUse { start, until, units }),
        }
    }

    /// Gives back `units` that were spent in the slice that begins at `start`, if it still counts at `now`. Returns how many that
    /// were.
    pub(crate) fn give_back(&mut self, start: ShardTime, units: u64, now: ShardTime) -> u64 {
        self.prune(now);
        let Some(slice) = self.slices.iter_mut().find(|slice| slice.start == start) else { return 0 };
        let back = units.min(slice.units);
        slice.units -= back;
        self.slices.retain(|slice| slice.units > 0);
        debug_assert!(back <= units, "{back} of {units} units came back");
        back
    }

    /// Spent units, slice by slice, as grants that leave nothing over.
    pub(crate) fn as_grants(&self, rule: WindowRule) -> impl Iterator<Item = SliceGrant> {
        self.slices.iter().map(move |&SliceUse { start, until, units }| match rule {
            WindowRule::Sliding(_) => SliceGrant { start, end: rule.slice(start).end, units },
            WindowRule::Fixed(..) => SliceGrant { start, end: until, units },
        })
    }

    /// Bytes that it takes outside its table.
    pub(crate) fn heap_bytes(&self) -> usize {
        if self.slices.spilled() { self.slices.capacity() * size_of::<SliceUse>() } else { 0 }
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
    fn units_of_a_fixed_window_count_to_its_edge_and_no_longer() {
        let rule = WindowRule::Fixed(Quota::new(5, SECOND).expect("legal"), None);
        let mut used = WindowUse::default();
        used.spend(rule, 5, at(SECOND - 1));
        assert_eq!(used.wait_ns(rule, 1, at(SECOND - 1)), 1);
        used.prune(at(SECOND));
        assert!(used.is_empty());
    }

    #[test]
    fn units_of_a_sliding_window_count_for_its_whole_length() {
        let rule = WindowRule::Sliding(Quota::new(5, SECOND).expect("legal"));
        let mut used = WindowUse::default();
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
                let mut used = WindowUse::default();
                used.spend(rule, u64::MAX, now);
                used.spend(rule, u64::MAX, now);
                assert_eq!(used.units(), u64::MAX);
                assert!(used.wait_ns(rule, 1, now) >= 0 && used.reset_ns(now) >= 0);
            }
        }
    }
}
