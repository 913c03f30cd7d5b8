//! Top-ups raise the quota of one bucket in its current window. Users know them as credits.
//!
//! # Invariants
//!
//! - An ID tops up a bucket once. Its mark commits in the same entry as the units.
//! - Units are spendable only once they have committed.

use super::Leader;
use super::own_windows::OwnWindow;
use crate::calendar::DAY_NS;
use crate::state::{Mark, MarkKind, longest_count_ns};
use crate::window::WindowRule;
use crate::{BucketId, Entitlement, MAX_UNITS, Planted, Settled, ShardTime, State};

/// How long an ID is remembered, in nanoseconds. It outlasts a yearly invoice.
const ID_RETENTION_NS: i64 = 400 * DAY_NS;

/// The result of a [`Correction::TopUp`](crate::Correction::TopUp).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ToppedUp {
    /// The units were added.
    Now,
    /// The ID has added this many units before, so nothing has changed.
    Before(u64),
    /// The limit has no windows, or the quota would exceed [`MAX_UNITS`]. Nothing has changed.
    Never,
}

/// A correction's record has room for two numbers: the units that were added now, and those of an earlier top-up.
impl From<Settled> for ToppedUp {
    fn from(settled: Settled) -> Self {
        match settled {
            Settled { returned: 0, charged: 0 } => Self::Never,
            Settled { returned: 0, charged } => Self::Before(charged),
            Settled { .. } => Self::Now,
        }
    }
}

impl Leader {
    /// Adds `units` to a bucket's current window, unless `id` has done so before. Convert the result to [`ToppedUp`].
    pub(super) fn top_up(
        &mut self,
        state: &State,
        now: ShardTime,
        (bucket, entitlement): (BucketId, Entitlement),
        (units, id): (u64, u128),
    ) -> Option<Settled> {
        let (key, id_key) = (MarkKind::TopUp.key(bucket), MarkKind::TopUpId(id).key(bucket));
        if let Some(Mark::TopUpId { units }) = self.marks.get(state, id_key, now)
            && !Planted::TopUpRepeated.is_made()
        {
            return Some(Settled { returned: 0, charged: units });
        }

        let algorithm = state.algorithm(bucket.limit)?;
        let window = self.own_window(state, now, (bucket, &algorithm), entitlement)?;
        let (earlier, first_at) = current(self.marks.get(state, key, now), &window, now).unwrap_or((0, now));
        let (at, lasts_from) = match WindowRule::of(&algorithm)? {
            // A sliding window has no end, so its top-ups last for one period from the first of them.
            WindowRule::Sliding(_) => (first_at, first_at),
            rule => (rule.anchored_calendar().map_or(now, |calendar| calendar.wall_time(now)), now),
        };
        let total = earlier.checked_add(units).filter(|total| *total <= MAX_UNITS)?;
        self.marks.set(key, Mark::TopUp { units: total, at }, lasts_from.plus(longest_count_ns(&algorithm)));
        self.marks.set(id_key, Mark::TopUpId { units }, now.plus(ID_RETENTION_NS));
        Some(Settled { returned: units, charged: 0 })
    }
}

/// Returns the units that a bucket may spend on top of its quota.
#[inline]
pub(super) fn committed_units(state: &State, now: ShardTime, bucket: BucketId, window: &OwnWindow) -> u64 {
    if state.marks().is_empty() {
        return 0;
    }
    current(state.marks().get(MarkKind::TopUp.key(bucket), now), window, now).map_or(0, |(units, _)| units)
}

/// Returns the units and the time of a top-up, if it belongs to the current window.
fn current(mark: Option<Mark>, window: &OwnWindow, now: ShardTime) -> Option<(u64, ShardTime)> {
    let Mark::TopUp { units, at } = mark? else { return None };
    let is_current = match (window.month, window.rule) {
        (Some(month), _) => month.wall_start <= at,
        (None, WindowRule::Sliding(quota)) => now < at.plus(quota.window_ns()),
        (None, rule) => rule.slice(now).start <= at,
    };
    (is_current || Planted::TopUpOutlivesWindow.is_made()).then_some((units, at))
}
