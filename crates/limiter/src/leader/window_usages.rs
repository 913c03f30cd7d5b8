//! Stores the usage of one window limit's buckets.

use super::arrivals::Arrivals;
use super::window_ends::WindowEnds;
use crate::state::{Conversion, LimitState};
use crate::window::{SliceGrant, WindowRule, WindowUsage};
use crate::{Key, ShardTime, Table};

/// The usage of each bucket in the leader's memory. An absent bucket counts as having spent all its grants at the
/// latest possible time.
///
/// A rarely used bucket has spent exactly its single grant. In a fixed window, the replicated state then describes it
/// fully. A sliding window also needs the time of the last use, so `ends` stores only that, at half the size. A bucket
/// is in at most one of the two tables.
#[derive(Debug, Default)]
pub(super) struct WindowUsages {
    full: Table<WindowUsage>,
    ends: WindowEnds,
}

impl WindowUsages {
    /// Returns the bucket's usage, or `None` if it has spent exactly its grants.
    pub(super) fn get(&self, key: Key) -> Option<&WindowUsage> {
        self.full.get(key)
    }

    /// Like [`WindowUsages::get`], but mutable.
    pub(super) fn get_mut(&mut self, key: Key) -> Option<&mut WindowUsage> {
        self.full.get_mut(key)
    }

    /// Returns the usage of a bucket that has spent exactly its `grants`.
    pub(super) fn by_grants(&self, rule: WindowRule, key: Key, grants: &[SliceGrant]) -> WindowUsage {
        implied(rule, grants, self.ends.get(key))
    }

    /// Stores the bucket's usage independently of its `grants`, and returns it. Call this before either changes.
    pub(super) fn expand(&mut self, rule: WindowRule, key: Key, grants: &[SliceGrant]) -> &mut WindowUsage {
        self.full.get_or_insert_with(key, || implied(rule, grants, self.ends.remove(key)))
    }

    /// Sets the bucket's usage.
    pub(super) fn insert(&mut self, key: Key, used: WindowUsage) {
        self.ends.remove(key);
        self.full.insert(key, used);
    }

    /// Buckets whose usage may differ from their grants.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        self.full.iter().map(|(key, _)| key)
    }

    /// Further buckets whose units have expired at `now`, up to a slice before their grants do.
    pub(super) fn ended_keys(&self, now: ShardTime) -> impl Iterator<Item = Key> {
        self.ends.iter().filter(move |(_, end)| *end <= now).map(|(key, _)| key)
    }

    /// Like [`WindowUsages::get`], without the units that have expired but that no sweep has dropped yet.
    pub(super) fn unexpired(&self, key: Key, now: ShardTime) -> Option<WindowUsage> {
        let ended = || self.ends.get(key).filter(|end| *end <= now).map(|_| WindowUsage::default());
        let mut used = self.get(key).cloned().or_else(ended)?;
        used.prune(now);
        Some(used)
    }

    /// Number of buckets that have an entry.
    pub(super) fn len(&self) -> usize {
        self.full.len() + self.ends.len()
    }

    /// Scans about `keys` buckets of each table, and drops the usage that the replicated state implies.
    pub(super) fn evict(
        &mut self,
        rule: WindowRule,
        granted: &LimitState,
        now: ShardTime,
        keys: usize,
        is_pinned: impl Fn(Key) -> bool,
    ) {
        // A grant outlasts its units by up to a slice. Until then, an entry in `full` marks them as free, also for a
        // handover.
        self.ends.sweep(keys, |key, end| {
            debug_assert!(self.full.get(key).is_none(), "{key:?} is in both tables");
            let has_ended = end <= now;
            if has_ended && granted.is_live(key, now) {
                self.full.insert(key, WindowUsage::default());
            }
            has_ended
        });
        self.full.sweep(keys, |key, used| {
            used.prune(now);
            !used.has_several_exact_times(rule)
                && !is_pinned(key)
                && condense(&mut self.ends, rule, granted, key, used, now)
        });
    }

    /// Like [`WindowUsages::evict`], for one bucket that is not pinned.
    pub(super) fn evict_one(&mut self, rule: WindowRule, granted: &LimitState, key: Key, now: ShardTime) {
        let Some(used) = self.full.get_mut(key) else { return };
        used.prune(now);
        if !used.has_several_exact_times(rule) && condense(&mut self.ends, rule, granted, key, used, now) {
            self.full.remove(key);
        }
    }

    /// Converts all usage to the window boundaries of `new`, which take effect at `changed`.
    pub(super) fn rehomed(&self, new: WindowRule, changed: ShardTime) -> Self {
        let ends =
            |has_ended| self.ends.iter().filter(move |(_, end)| has_ended == (*end <= changed)).map(|(key, _)| key);
        let mut rehomed = Self {
            full: Table::sized_for(self.keys().chain(ends(true))),
            ends: WindowEnds::sized_for(ends(false).filter(|_| matches!(new, WindowRule::Sliding(_)))),
        };
        for (key, used) in self.full.iter() {
            rehomed.insert(key, used.clone().rehomed(new, changed));
        }

        // The replicated state has already moved these units, including those that had just expired.
        for (key, end) in self.ends.iter() {
            if end <= changed {
                rehomed.insert(key, WindowUsage::default());
            } else if let WindowRule::Sliding(quota) = new {
                rehomed.ends.insert(key, changed.plus(quota.window_ns()));
            }
        }
        rehomed
    }

    /// Moves the ends of the buckets' own months by `shift_ns`.
    pub(super) fn shifted(mut self, shift_ns: i64) -> Self {
        if shift_ns != 0 {
            self.full.iter_mut().for_each(|(_, used)| used.shift(shift_ns));
        }
        self
    }

    /// Converts the usage of paced buckets.
    pub(super) fn of_arrivals(arrivals: &Arrivals, rule: WindowRule, conversion: Conversion) -> Self {
        let mut full = Table::sized_for(arrivals.iter().map(|(key, _)| key));
        for (key, arrival) in arrivals.iter() {
            let units = conversion.units(conversion.pace.ticks(arrival));
            full.insert(key, WindowUsage::spent_at(rule, units, conversion.at));
        }
        Self { full, ends: WindowEnds::default() }
    }

    /// Converts the usage to that of paced buckets. The replicated state describes the others exactly.
    pub(super) fn arrivals(&self, conversion: Conversion) -> Arrivals {
        let keys = || self.keys().chain(self.ended_keys(conversion.at));
        let mut arrivals = Arrivals::sized_for(keys());
        for key in keys() {
            let units = self.unexpired(key, conversion.at).map_or(0, |used| used.units());
            arrivals.set(conversion.pace, key, conversion.pace.ticks(conversion.pace.at(conversion.arrival(units))));
        }
        arrivals
    }

    /// Estimate of the bytes that the buckets take outside their tables.
    pub(super) fn heap_bytes(&self) -> usize {
        self.full.estimate_sum(WindowUsage::heap_bytes)
    }

    /// Memory used by the tables, in bytes.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.full.bytes() + self.ends.bytes()
    }
}

/// Returns whether the bucket's pruned usage can be dropped, because its grants imply it. Adds any entry that `ends` needs.
fn condense(
    ends: &mut WindowEnds,
    rule: WindowRule,
    granted: &LimitState,
    key: Key,
    used: &WindowUsage,
    now: ShardTime,
) -> bool {
    let grants = granted.slices(key);
    let mut by_grants = WindowUsage::from_grants(rule, grants);
    by_grants.prune(now);
    if *used == by_grants {
        return true;
    }

    let Some(end) = used.end_of_only(rule, grants) else { return false };
    ends.insert(key, end);
    true
}

/// The usage of a bucket that has spent exactly its `grants`, and has this entry in `ends`.
fn implied(rule: WindowRule, grants: &[SliceGrant], end: Option<ShardTime>) -> WindowUsage {
    let mut used = WindowUsage::from_grants(rule, grants);
    if let Some(end) = end {
        used.end_by(end);
    }
    used
}

pub(super) fn units_granted(slices: &[SliceGrant], start: ShardTime) -> u64 {
    slices.iter().find(|slice| slice.start == start).map_or(0, |slice| slice.units)
}

/// Returns an exact grant for each slice whose usage differs from its grant.
pub(super) fn exact_slices(rule: WindowRule, used: &WindowUsage, granted: &[SliceGrant]) -> Vec<SliceGrant> {
    // The end of a counter's grant can differ from its usage too.
    if let (WindowRule::Counter(..), Some(exact)) = (rule, used.as_grants(rule).next()) {
        return if granted == [exact] { Vec::new() } else { vec![exact] };
    }

    let spent_more = used.as_grants(rule).filter(|slice| units_granted(granted, slice.start) < slice.units);
    let granted_more = granted.iter().filter(|slice| used.units_in(slice.start) < slice.units);
    let lowered = granted_more.map(|slice| SliceGrant { units: used.units_in(slice.start), ..*slice });
    spent_more.chain(lowered).collect()
}
