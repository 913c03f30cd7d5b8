//! Carries a limit's usage between a paced algorithm and a window, and relieves a lowered limit of its lost allowances.
//!
//! # Invariants
//!
//! - The units that count at the change count as spent at that instant, rounded up.
//! - Units that a crash has cost every bucket stay common to all: a floor becomes a lost allowance, and the reverse.
//! - A lower capacity takes its units from those first. What a crash has hidden and what the new limit admits then fit
//!   within the old limit.
//! - The leader converts its memory by the same [`Conversion`], so grants that covered the usage still do.

use super::allowance::owner;
use super::{Change, Granted, LimitState};
use crate::gcra::Ticks;
use crate::state::command::LimitSpec;
use crate::window::{Slice, SliceGrant, SliceGrants};
use crate::{Key, Pace, Planted, ShardTime, Table};

/// How the usage of a limit's buckets translates at one instant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conversion {
    pub(crate) at: ShardTime,
    /// The arrival time up to which every bucket counts as spent under the paced algorithm; at least `at`.
    floor: ShardTime,
    pub(crate) pace: Pace,
}

impl Conversion {
    /// The units that a paced bucket has spent beyond the floor.
    pub(crate) fn units(self, arrival: Ticks) -> u64 {
        self.pace.units_rounded_up(arrival - self.pace.ticks(self.floor))
    }

    /// The arrival time of a bucket that has spent `units` beyond the floor.
    pub(crate) fn arrival(self, units: u64) -> Ticks {
        self.pace.ticks(self.floor) + self.pace.span(units)
    }
}

impl LimitState {
    /// Returns how the usage translates to `shape` at `at`, or `None` if it needs no conversion.
    pub(crate) fn conversion(&self, shape: &LimitSpec, at: ShardTime) -> Option<Conversion> {
        if !self.algorithm.needs_conversion_to(&shape.algorithm) {
            return None;
        }
        Some(match self.algorithm.pace() {
            Some(pace) => Conversion { at, floor: self.floor.max(at), pace },
            None => {
                let pace = shape.algorithm.pace()?;
                let lost = self.live_units(self.slices(Key::ALLOWANCE), at).saturating_sub(self.lowered_by(shape));
                Conversion { at, floor: pace.at(pace.ticks(at) + pace.span(lost)), pace }
            }
        })
    }

    fn lowered_by(&self, shape: &LimitSpec) -> u64 {
        let capacity = if Planted::LoweredRateKeepsLoss.is_made() { 0 } else { self.algorithm.capacity() };
        capacity.saturating_sub(shape.algorithm.capacity())
    }

    /// Changes the algorithm from or to a window, and keeps the usage.
    pub(in crate::state) fn convert(&mut self, shape: &LimitSpec, now: ShardTime) {
        let lowered_by = self.lowered_by(shape);
        match self.conversion(shape, now) {
            Some(conversion) => self.change_kind(shape, conversion),
            None => self.change(shape, now),
        }
        self.remove_lost(lowered_by, now);
    }

    fn change_kind(&mut self, shape: &LimitSpec, conversion: Conversion) {
        let (granted, floor) = match (&self.granted, shape.home) {
            (Granted::Ceilings(ceilings), Some(home)) => (as_slices(ceilings, conversion, home), ShardTime::MIN),
            (Granted::Slices(slices), _) => (self.as_ceilings(slices, conversion), conversion.floor),
            (Granted::Ceilings(_) | Granted::Permits(_), _) => return,
        };

        let from = std::mem::replace(&mut self.algorithm, shape.algorithm);
        self.generation += 1;
        self.note_change(Change { at: conversion.at, from });
        (self.floor, self.spent_before) = (floor, floor);
        self.granted = if Planted::ConversionForgetsUsage.is_made() { Granted::none(&self.algorithm) } else { granted };
    }

    fn as_ceilings(&self, slices: &Table<SliceGrants>, conversion: Conversion) -> Granted {
        let spent = || {
            let buckets = slices.iter().filter(|(key, _)| *key != Key::ALLOWANCE);
            buckets.map(|(key, slices)| (key, self.live_units(slices, conversion.at))).filter(|(_, units)| *units > 0)
        };
        let mut ceilings = Table::sized_for(spent().map(|(key, _)| key));
        for (key, units) in spent() {
            ceilings.insert(key, conversion.pace.at(conversion.arrival(units)));
        }
        Granted::Ceilings(ceilings)
    }
}

fn as_slices(ceilings: &Table<ShardTime>, conversion: Conversion, Slice { start, end }: Slice) -> Granted {
    let Conversion { at, floor, pace } = conversion;
    debug_assert!(ceilings.get(Key::ALLOWANCE).is_none(), "a limit is converted while its allowance is open");

    // No leadership has the number 0, so every leader counts this allowance as lost.
    let lost = SliceGrant { start: owner(0), end, units: pace.units_rounded_up(pace.ticks(floor) - pace.ticks(at)) };
    let grants = || {
        let own = |(key, ceiling): (Key, &ShardTime)| {
            (key, SliceGrant { start, end, units: conversion.units(pace.ticks(*ceiling)) })
        };
        ceilings.iter().map(own).chain([(Key::ALLOWANCE, lost)]).filter(|(_, grant)| grant.units > 0)
    };
    let mut slices = Table::sized_for(grants().map(|(key, _)| key));
    for (key, grant) in grants() {
        slices.insert(key, [grant].into());
    }
    Granted::Slices(slices)
}
