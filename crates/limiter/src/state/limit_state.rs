//! The replicated state of one limit in one shard: its algorithm and the grants of its buckets.

mod allowance;
mod conversion;
mod inline_horizon;

use serde::{Deserialize, Serialize};

use super::command::LimitSpec;
use super::expired::Expired;
use crate::permits::{Permit, outstanding_units};
use crate::window::{Slice, SliceGrant, SliceGrants, WindowRule};
use crate::{Algorithm, Key, PermitId, Planted, ShardTime, Table};

pub(crate) use self::allowance::Allowance;
pub(crate) use self::conversion::Conversion;
pub(crate) use self::inline_horizon::CEILING_RETENTION_NS;

/// Maximum number of limit changes that a receipt survives. Older receipts are non-refundable.
pub(super) const MAX_CHANGES: usize = 8;

/// The replicated state of one limit in one shard.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct LimitState {
    pub(crate) algorithm: Algorithm,
    /// Number of changes of the algorithm since the limit was made.
    pub(crate) generation: u32,
    /// The most recent changes that kept the usage, one per generation, oldest first.
    changes: Vec<Change>,
    /// The initial arrival time of buckets without a ceiling. Earlier leaders may have spent this far under their
    /// horizon.
    floor: ShardTime,
    /// An upper bound on the usage from before the last algorithm change. It can exceed the current burst.
    spent_before: ShardTime,
    granted: Granted,
}

/// A change of a limit's algorithm.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Change {
    pub(crate) at: ShardTime,
    /// The algorithm before the change.
    pub(crate) from: Algorithm,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
enum Granted {
    Ceilings(#[cfg_attr(feature = "planted", serde(serialize_with = "planted_ceilings"))] Table<ShardTime>),
    Slices(Table<SliceGrants>),
    Permits(Table<Vec<Permit>>),
}

/// What the grants of an algorithm are.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum GrantKind {
    /// Ceilings of a token bucket or leaky bucket.
    Ceilings,
    /// Units in the slices of a window.
    Slices,
    /// Permits of a concurrency limit.
    Permits,
}

impl GrantKind {
    pub(crate) const ALL: [Self; 3] = [Self::Ceilings, Self::Slices, Self::Permits];

    pub(crate) fn of(algorithm: &Algorithm) -> Self {
        match algorithm {
            Algorithm::TokenBucket(_) | Algorithm::LeakyBucket(_) => Self::Ceilings,
            Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..) => Self::Slices,
            Algorithm::Concurrency { .. } => Self::Permits,
        }
    }
}

impl LimitState {
    pub(super) fn new(algorithm: Algorithm) -> Self {
        let granted = Granted::none(&algorithm);
        let (floor, spent_before) = (ShardTime::MIN, ShardTime::MIN);
        Self { algorithm, generation: 0, changes: Vec::new(), floor, spent_before, granted }
    }

    /// Asserts the invariants that hold after every command.
    pub(super) fn assert_consistent(&self) {
        debug_assert!(
            self.changes.len() <= MAX_CHANGES.min(self.generation as usize),
            "{} changes in {} generations",
            self.changes.len(),
            self.generation
        );
        debug_assert!(self.granted.is_compatible_with(&self.algorithm), "grants do not match {:?}", self.algorithm);
    }

    /// Returns whether buckets still count an earlier leader's `horizon` as spent.
    pub(super) fn recovers(&self, horizon: ShardTime, now: ShardTime) -> bool {
        now < self.floor && self.floor <= horizon
    }

    /// Returns an upper bound on any bucket's arrival time: one burst ahead, or more if the limit was larger before a
    /// change. Debts are excluded, because they have ceilings.
    pub(super) fn spent_until(&self, now: ShardTime) -> ShardTime {
        now.plus(self.algorithm.window_ns()).max(self.spent_before)
    }

    /// Counts every bucket as spent up to `reach`, at the start of a leadership.
    pub(super) fn take_over(&mut self, reach: ShardTime) {
        self.floor = self.floor.max(reach);
        let forgets_window =
            Planted::WindowForgottenAtTakeover.is_made() && matches!(self.algorithm, Algorithm::FixedWindow(_, None));
        if Planted::TakeoverIgnoresCeilings.is_made() || forgets_window {
            self.granted = Granted::none(&self.algorithm);
        }
    }

    /// Discards the grants of a bucket.
    pub(super) fn reset(&mut self, key: Key) {
        self.granted.remove(key);
    }

    /// Sets a bucket's ceiling, which may lower it.
    pub(super) fn set_ceiling(&mut self, key: Key, ceiling: ShardTime) {
        if let Granted::Ceilings(table) = &mut self.granted {
            table.insert(key, ceiling);
        }
    }

    /// Sets a bucket's ceiling unless it has a later one.
    pub(super) fn raise_ceiling(&mut self, key: Key, ceiling: ShardTime) {
        if let Granted::Ceilings(table) = &mut self.granted {
            let present = table.get_or_insert_with(key, || ceiling);
            *present = ceiling.max(*present);
        }
    }

    /// Adds or renews an outstanding permit.
    pub(super) fn issue_permit(&mut self, key: Key, permit: Permit, now: ShardTime) {
        debug_assert!(permit.units > 0, "permit has zero units");
        if let Granted::Permits(table) = &mut self.granted {
            let permits = table.get_or_insert_with(key, || Vec::with_capacity(1));
            permits.retain(|old| old.expires > now && old.id != permit.id);
            permits.push(permit);
        }
    }

    /// Removes a released permit.
    pub(super) fn release_permit(&mut self, key: Key, permit: PermitId) {
        if let Granted::Permits(table) = &mut self.granted {
            let Some(permits) = table.get_mut(key) else { return };
            permits.retain(|old| old.id != permit);
            if permits.is_empty() {
                table.remove(key);
            }
        }
    }

    /// Memory used by the grants, in bytes.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.granted.bytes()
    }

    /// Estimate of the bytes that the grants take outside their table.
    pub(crate) fn heap_bytes(&self) -> usize {
        let spilled = |slices: &SliceGrants| if slices.spilled() { slices.capacity() } else { 0 };
        match &self.granted {
            Granted::Ceilings(_) => 0,
            Granted::Slices(table) => table.estimate_sum(spilled) * size_of::<SliceGrant>(),
            Granted::Permits(table) => table.estimate_sum(Vec::capacity) * size_of::<Permit>(),
        }
    }

    /// The initial arrival time of buckets without a ceiling.
    pub(crate) fn floor(&self) -> ShardTime {
        self.floor
    }

    /// Returns the last change, or `None` if there was none or it reset the buckets.
    pub(crate) fn last_change(&self) -> Option<Change> {
        self.changes.last().copied()
    }

    /// Returns each past generation from `generation` on, with the change that ended it. Returns `None` if that
    /// generation is too old, or a change has reset the buckets since.
    pub(crate) fn changes_since(&self, generation: u32) -> Option<impl Iterator<Item = (u32, Change)> + '_> {
        let age = self.generation.checked_sub(generation)? as usize;
        let first = self.changes.len().checked_sub(age)?;
        Some((generation..).zip(self.changes[first..].iter().copied()))
    }

    /// The algorithm of a generation that [`LimitState::changes_since`] knows.
    pub(crate) fn algorithm_of(&self, generation: u32) -> Option<Algorithm> {
        let change = self.changes_since(generation)?.next();
        Some(change.map_or(self.algorithm, |(_, change)| change.from))
    }

    /// Returns when all units taken up to `taken` stop counting, under any earlier algorithm and through all changes
    /// since. A future change can extend this time.
    pub(crate) fn counts_until(&self, taken: ShardTime) -> ShardTime {
        let mut until = ShardTime::MIN;
        for (index, change) in self.changes.iter().enumerate() {
            let next = self.changes.get(index + 1).map_or(&self.algorithm, |next| &next.from);
            until = until.max(taken.min(change.at).plus(longest_count_ns(&change.from)));
            until = match (change.from.pace(), next.pace()) {
                (Some(old), Some(new)) => old.rescaled_at(until, change.at, new),
                // Usage that still counts moves to the new window that contains the change.
                _ if until > change.at => until.max(change.at.plus(longest_count_ns(next))),
                _ => until,
            };
        }
        until.max(taken.plus(longest_count_ns(&self.algorithm)))
    }

    /// True if the bucket holds a grant that still counts.
    pub(crate) fn is_live(&self, key: Key, now: ShardTime) -> bool {
        match &self.granted {
            Granted::Ceilings(ceilings) => ceilings.get(key).is_some_and(|ceiling| *ceiling > now),
            Granted::Slices(slices) => slices.get(key).is_some_and(|slices| self.is_any_live(slices, now)),
            Granted::Permits(permits) => permits.get(key).is_some_and(|permits| outstanding_units(permits, now) > 0),
        }
    }

    /// Returns the paced and window buckets with an unexpired grant.
    pub(crate) fn live_keys(&self, now: ShardTime) -> Vec<Key> {
        match &self.granted {
            Granted::Ceilings(table) => {
                table.iter().filter(|(_, ceiling)| **ceiling > now).map(|(key, _)| key).collect()
            }
            Granted::Slices(table) => {
                let live = table.iter().filter(|(key, slices)| *key != Key::ALLOWANCE && self.is_any_live(slices, now));
                live.map(|(key, _)| key).collect()
            }
            Granted::Permits(_) => Vec::new(),
        }
    }

    fn is_any_live(&self, slices: &[SliceGrant], now: ShardTime) -> bool {
        let rule = WindowRule::of(&self.algorithm);
        slices.iter().any(|slice| rule.is_some_and(|rule| rule.grant_counts_until(slice.end) > now))
    }

    /// The granted units that still count in a window.
    fn live_units(&self, slices: &[SliceGrant], now: ShardTime) -> u64 {
        let live = slices.iter().filter(|slice| self.is_any_live(std::slice::from_ref(*slice), now));
        live.fold(0, |units, slice| units.saturating_add(slice.units))
    }

    /// Number of buckets that hold a grant.
    pub(crate) fn buckets(&self) -> usize {
        self.granted.len()
    }

    /// Returns the arrival time of a bucket that is absent from the leader's memory. All its grants count as spent.
    pub(crate) fn start(&self, key: Key) -> ShardTime {
        self.start_from(self.ceiling(key))
    }

    /// [`LimitState::start`] for a ceiling that the caller has looked up.
    pub(crate) fn start_from(&self, ceiling: Option<ShardTime>) -> ShardTime {
        ceiling.unwrap_or(ShardTime::MIN).max(self.floor)
    }

    /// The bucket's ceiling.
    pub(crate) fn ceiling(&self, key: Key) -> Option<ShardTime> {
        match &self.granted {
            Granted::Ceilings(ceilings) => ceilings.get(key).copied(),
            Granted::Slices(_) | Granted::Permits(_) => None,
        }
    }

    /// Grants in the bucket's slices.
    pub(crate) fn slices(&self, key: Key) -> &[SliceGrant] {
        match &self.granted {
            Granted::Slices(slices) => slices.get(key).map_or(&[], SliceGrants::as_slice),
            Granted::Ceilings(_) | Granted::Permits(_) => &[],
        }
    }

    /// The bucket's issued permits, including expired ones.
    pub(crate) fn permits(&self, key: Key) -> &[Permit] {
        match &self.granted {
            Granted::Permits(permits) => permits.get(key).map_or(&[], Vec::as_slice),
            Granted::Ceilings(_) | Granted::Slices(_) => &[],
        }
    }

    /// Returns the usage if all grants count as spent, rounded up. It can exceed the capacity.
    pub(super) fn units_spent(&self, key: Key, now: ShardTime) -> u64 {
        match &self.granted {
            Granted::Ceilings(_) => {
                let Some(pace) = self.algorithm.pace() else { return 0 };
                let covered = self.ceiling(key).and(self.inline_horizon()).unwrap_or(ShardTime::MIN);
                pace.units_rounded_up(pace.ticks(self.start(key).max(covered)) - pace.ticks(now))
            }
            Granted::Slices(_) => {
                self.live_units(self.slices(key), now).saturating_add(self.live_units(self.slices(Key::ALLOWANCE), now))
            }
            Granted::Permits(_) => outstanding_units(self.permits(key), now),
        }
    }

    /// Returns the remaining units if all grants count as spent.
    pub(super) fn remaining(&self, key: Key, now: ShardTime) -> u64 {
        match self.algorithm {
            Algorithm::TokenBucket(pace) => {
                pace.remaining(pace.ticks(self.start(key).max(now).plus(self.allowance_ns())), pace.ticks(now))
            }
            // Only a drained bucket admits a request.
            Algorithm::LeakyBucket(pace) if self.start(key) <= now => pace.burst(),
            Algorithm::LeakyBucket(_) => 0,
            Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..) | Algorithm::Concurrency { .. } => {
                self.algorithm.capacity().saturating_sub(self.units_spent(key, now))
            }
        }
    }

    pub(super) fn set_slice(&mut self, key: Key, slice: SliceGrant, now: ShardTime) {
        let (Granted::Slices(table), Some(rule)) = (&mut self.granted, WindowRule::of(&self.algorithm)) else { return };
        let slices = table.get_or_insert_with(key, SliceGrants::new);
        slices.retain(|old| old.start != slice.start && rule.grant_counts_until(old.end) > now);
        if slice.units > 0 {
            slices.push(slice);
        } else if slices.is_empty() {
            table.remove(key);
        }
    }

    /// Changes the algorithm. Spent units carry over between compatible algorithms. Otherwise the buckets start full,
    /// unless [`LimitState::convert`] came first.
    pub(super) fn change(&mut self, shape: &LimitSpec, now: ShardTime) {
        let new = shape.algorithm;
        if self.algorithm == new {
            return;
        }

        let spent_until = self.spent_until(now);
        let old = std::mem::replace(&mut self.algorithm, new);
        self.generation += 1;
        if !self.granted.is_compatible_with(&new) {
            self.granted = Granted::none(&new);
            (self.floor, self.spent_before) = (ShardTime::MIN, ShardTime::MIN);
            self.changes.clear();
            return;
        }

        self.note_change(Change { at: now, from: old });
        if let (Some(old), Some(new)) = (old.pace(), new.pace()) {
            // Cap the floor before rescaling, because no bucket can have spent more than the limit ever allowed.
            self.floor = old.rescaled_at(self.floor.min(spent_until), now, new);
            self.spent_before = old.rescaled_at(spent_until, now, new);
            self.granted.rescale_ceilings(|ceiling| old.rescaled_at(ceiling, now, new));
        }

        if let Some(home) = shape.home {
            self.rehome_slices(&old, &new, home, now);
        }
    }

    fn note_change(&mut self, change: Change) {
        if self.changes.len() == MAX_CHANGES {
            self.changes.remove(0);
        }
        self.changes.push(change);
    }

    /// If the window boundaries change, moves the granted units into the new slice that contains the change.
    fn rehome_slices(&mut self, old: &Algorithm, new: &Algorithm, home: Slice, now: ShardTime) {
        let (Granted::Slices(table), Some(old), Some(new)) =
            (&mut self.granted, WindowRule::of(old), WindowRule::of(new))
        else {
            return;
        };

        if old.has_same_slices(new) {
            let shift_ns = old.shift_ns(new);
            if shift_ns != 0 {
                let grants = table.iter_mut().flat_map(|(_, slices)| slices.iter_mut());
                grants.for_each(|grant| grant.end = grant.end.plus(shift_ns));
            }
            return;
        }

        for (_, slices) in table.iter_mut() {
            // Only unexpired grants carry over.
            let live = slices.iter().filter(|slice| old.grant_counts_until(slice.end) > now);
            let units = live.fold(0_u64, |sum, slice| sum.saturating_add(slice.units));
            *slices =
                (units > 0).then_some(SliceGrant { start: home.start, end: home.end, units }).into_iter().collect();
        }
    }

    /// Returns the share of `keys` sampled buckets that [`LimitState::sweep`] would remove.
    pub(super) fn expired(&self, now: ShardTime, turn: usize, keys: usize) -> Expired {
        let retention_ns = self.retention_ns();
        match &self.granted {
            Granted::Ceilings(table) => {
                Expired::among(table.sample(turn, keys).map(|ceiling| ceiling.plus(retention_ns) <= now))
            }
            Granted::Slices(table) => {
                Expired::among(table.sample(turn, keys).map(|slices| !self.is_any_live(slices, now)))
            }
            Granted::Permits(table) => {
                Expired::among(table.sample(turn, keys).map(|permits| outstanding_units(permits, now) == 0))
            }
        }
    }

    /// How long a ceiling stays in the table after it has passed, in nanoseconds.
    fn retention_ns(&self) -> i64 {
        self.inline_horizon().map_or(0, |_| CEILING_RETENTION_NS)
    }

    pub(super) fn sweep(&mut self, now: ShardTime, keys: usize) {
        let rule = WindowRule::of(&self.algorithm);
        let counts = |slice: &SliceGrant| rule.is_some_and(|rule| rule.grant_counts_until(slice.end) > now);
        let retention_ns = self.retention_ns();
        match &mut self.granted {
            Granted::Ceilings(table) => table.sweep(keys, |_, ceiling| ceiling.plus(retention_ns) <= now),
            Granted::Slices(table) => table.sweep(keys, |_, slices| {
                // Most buckets keep all their slices, and reading them is cheaper than rewriting them.
                if !slices.iter().all(counts) {
                    slices.retain(|slice| counts(slice));
                }
                slices.is_empty()
            }),
            Granted::Permits(table) => table.sweep(keys, |_, permits| {
                permits.retain(|permit| permit.expires > now);
                permits.is_empty()
            }),
        };
    }
}

/// Returns an upper bound on how long a spent unit counts, in nanoseconds. In a sliding window, a unit counts for as
/// long as the last unit of its slice.
pub(crate) fn longest_count_ns(algorithm: &Algorithm) -> i64 {
    let windows = if algorithm.pace().is_some() { 1 } else { 2 };
    algorithm.window_ns().saturating_mul(windows)
}

impl Granted {
    fn none(algorithm: &Algorithm) -> Self {
        match GrantKind::of(algorithm) {
            GrantKind::Ceilings => Self::Ceilings(Table::default()),
            GrantKind::Slices => Self::Slices(Table::default()),
            GrantKind::Permits => Self::Permits(Table::default()),
        }
    }

    /// Returns whether the grants can carry over to `algorithm`: both are paced, both use windows, or both use permits.
    fn is_compatible_with(&self, algorithm: &Algorithm) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(&Self::none(algorithm))
    }

    fn len(&self) -> usize {
        match self {
            Self::Ceilings(table) => table.len(),
            Self::Slices(table) => table.len(),
            Self::Permits(table) => table.len(),
        }
    }

    fn remove(&mut self, key: Key) {
        match self {
            Self::Ceilings(table) => drop(table.remove(key)),
            Self::Slices(table) => drop(table.remove(key)),
            Self::Permits(table) => drop(table.remove(key)),
        }
    }

    #[cfg(test)]
    fn bytes(&self) -> usize {
        match self {
            Self::Ceilings(table) => table.bytes(),
            Self::Slices(table) => table.bytes(),
            Self::Permits(table) => table.bytes(),
        }
    }

    fn rescale_ceilings(&mut self, rescaled: impl Fn(ShardTime) -> ShardTime) {
        if let Self::Ceilings(table) = self {
            table.iter_mut().for_each(|(_, ceiling)| *ceiling = rescaled(*ceiling));
        }
    }
}

/// Serializes the ceilings, or omits them if the simulation has planted that bug.
#[cfg(feature = "planted")]
fn planted_ceilings<S: serde::Serializer>(ceilings: &Table<ShardTime>, serializer: S) -> Result<S::Ok, S::Error> {
    if Planted::SnapshotWithoutCeilings.is_made() {
        Table::<ShardTime>::default().serialize(serializer)
    } else {
        ceilings.serialize(serializer)
    }
}
