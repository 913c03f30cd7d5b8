//! Allowances in the replicated state. They are ordinary grants under [`Key::ALLOWANCE`], so they need no new encoding.
//!
//! - In a window, each leadership has one slice whose `start` is its number. Those of earlier leaderships count as spent in
//!   every bucket, until they expire like any other grant.
//! - In a token bucket, the ceiling is [`ORIGIN`] plus the time that the units take. A takeover adds that time to all buckets.

use super::{Granted, LimitState};
use crate::gcra::MAX_SPAN_NS;
use crate::key::{BucketId, Key, LimitId};
use crate::planted::Planted;
use crate::state::command::Grants;
use crate::time::ShardTime;
use crate::window::SliceGrant;

/// Far enough ahead that no sweep drops the ceiling.
const ORIGIN: ShardTime = ShardTime::from_nanos(i64::MAX - MAX_SPAN_NS / 10);

/// Permission for every bucket of a limit to spend beyond its own committed grants.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Allowance {
    pub(crate) units: u64,
    /// The end of the last slice that it reaches. In a token bucket it lasts as long as the horizon.
    pub(crate) until: ShardTime,
}

impl LimitState {
    /// Adds the grant that sets a leadership's allowance, or closes it.
    pub(crate) fn grant_allowance(
        &self,
        grants: &mut Grants,
        id: LimitId,
        leadership: u64,
        allowance: Option<Allowance>,
    ) {
        let bucket = BucketId::new(id, Key::ALLOWANCE);
        let Allowance { units, until } = allowance.unwrap_or(Allowance { units: 0, until: ShardTime::MIN });
        match self.algorithm.pace() {
            Some(_) if units == 0 => grants.reset.push(bucket),
            Some(pace) => grants.ceilings.push((bucket, ORIGIN.plus(pace.ceil_ns(pace.span(units))))),
            None => grants.slices.push((bucket, SliceGrant { start: owner(leadership), end: until, units })),
        }
    }

    /// The allowances of a window that earlier leaderships left open, and that still count.
    pub(crate) fn lost_slices(&self, leadership: u64, now: ShardTime) -> impl Iterator<Item = &SliceGrant> {
        let is_lost = move |slice: &&SliceGrant| slice.start != owner(leadership) && self.is_any_live(&[**slice], now);
        self.slices(Key::ALLOWANCE).iter().filter(is_lost).filter(|_| !Planted::AllowanceForgotten.is_made())
    }

    /// The leadership up to the `current` one that opened an allowance; `None` if a limit change has merged several.
    pub(crate) fn owner_of(allowance: &SliceGrant, current: u64) -> Option<u64> {
        u64::try_from(allowance.start.nanos()).ok().filter(|leadership| (1..=current).contains(leadership))
    }

    /// Returns whether earlier leaderships still cost an unused bucket a unit.
    pub(crate) fn has_lost_allowance(&self, leadership: u64, now: ShardTime) -> bool {
        match self.algorithm.pace() {
            Some(pace) => self.floor.since(now) >= pace.interval_ns(),
            None => self.lost_slices(leadership, now).next().is_some(),
        }
    }

    /// Removes up to `units` from a window's lost allowances. None may be open.
    pub(super) fn remove_lost(&mut self, mut units: u64, now: ShardTime) {
        for slice in self.lost_slices(u64::MAX, now).copied().collect::<Vec<_>>() {
            let removed = units.min(slice.units);
            units -= removed;
            self.set_slice(Key::ALLOWANCE, SliceGrant { units: slice.units - removed, ..slice }, now);
        }
    }

    /// Returns whether the table has an allowance entry, which does not count as a bucket.
    pub(crate) fn has_allowance(&self) -> bool {
        self.ceiling(Key::ALLOWANCE).is_some() || !self.slices(Key::ALLOWANCE).is_empty()
    }

    /// The time that the open allowance of a token bucket takes to refill; 0 without one.
    pub(super) fn allowance_ns(&self) -> i64 {
        self.ceiling(Key::ALLOWANCE).map_or(0, |ceiling| ceiling.since(ORIGIN).clamp(0, self.algorithm.window_ns()))
    }

    /// Counts the open allowance of a token bucket as spent in every bucket. Ceilings before `last_entry` may have been swept.
    pub(in crate::state) fn forfeit_allowance(&mut self, last_entry: ShardTime, horizon: ShardTime) {
        let (span_ns, emptied) = (self.allowance_ns(), horizon.plus(self.algorithm.window_ns()));
        let Granted::Ceilings(ceilings) = &mut self.granted else { return };
        if ceilings.remove(Key::ALLOWANCE).is_some() && !Planted::AllowanceForgotten.is_made() {
            let raised = |ceiling: ShardTime| ceiling.plus(span_ns).min(emptied).max(ceiling);
            self.granted.rescale_ceilings(raised);
            self.floor = raised(self.floor.max(last_entry));
        }
    }
}

pub(super) fn owner(leadership: u64) -> ShardTime {
    ShardTime::from_nanos(leadership.cast_signed())
}
