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

/// A sliding window has no end, so a top-up lasts for one period. Those within this fraction of a period share a mark,
/// and end with the last of them.
const PARTS: u8 = 8;

/// A mark is reused only after its top-ups have ended.
const SLIDING_MARKS: u8 = PARTS + 2;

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
        let rule = WindowRule::of(&algorithm)?;
        let (at, expires) = (
            rule.anchored_calendar().map_or(now, |calendar| calendar.wall_time(now)),
            now.plus(longest_count_ns(&algorithm)),
        );
        let own_key = match rule {
            WindowRule::Sliding(quota) => {
                let part = now.since(ShardTime::default()).div_euclid((quota.window_ns() / i64::from(PARTS)).max(1));
                MarkKind::SlidingTopUp(part.rem_euclid(SLIDING_MARKS.into()) as u8).key(bucket)
            }
            _ => key,
        };
        let earlier = current_units(self.marks.get(state, own_key, now), &window, now);
        let total = earlier.checked_add(units).filter(|total| *total <= MAX_UNITS)?;
        if own_key != key {
            // It keeps the top-ups from before the window became a sliding one.
            let mark = self.marks.get(state, key, now).unwrap_or(Mark::TopUp { units: 0, at });
            self.marks.set(key, mark, expires);
        }
        self.marks.set(own_key, Mark::TopUp { units: total, at }, expires);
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
    let mark = |kind: MarkKind| state.marks().get(kind.key(bucket), now);
    let Some(first) = mark(MarkKind::TopUp) else { return 0 };
    let parts = (0..SLIDING_MARKS).map(|part| mark(MarkKind::SlidingTopUp(part)));
    parts.chain([Some(first)]).map(|mark| current_units(mark, window, now)).sum::<u64>().min(MAX_UNITS)
}

/// Returns the units of a top-up, if it belongs to the current window.
fn current_units(mark: Option<Mark>, window: &OwnWindow, now: ShardTime) -> u64 {
    let Some(Mark::TopUp { units, at }) = mark else { return 0 };
    let is_current = match (window.month, window.rule) {
        (Some(month), _) => month.wall_start <= at,
        (None, WindowRule::Sliding(quota)) => now < at.plus(quota.window_ns()),
        (None, rule) => rule.slice(now).start <= at,
    };
    if is_current || Planted::TopUpOutlivesWindow.is_made() { units } else { 0 }
}
