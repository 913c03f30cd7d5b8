//! Locates a receipt's units on the time axis or in a window after the limit has changed.

use crate::gcra::{Rounding, Ticks};
use crate::refunds::Refunds;
use crate::state::{Change, LimitState};
use crate::window::WindowRule;
use crate::{Algorithm, Pace, Receipt, ShardTime, SpentAt};

/// An upper bound on the end of any valid receipt, low enough that additions cannot overflow.
const MAX_TICKS: Ticks = Ticks::MAX / 4;

/// Returns the receipt for those of its units that certainly counted at the limit's last conversion to another kind of
/// algorithm. Returns it unchanged if there has been none since, and `None` if nothing is left of it.
pub(super) fn converted(granted: &LimitState, receipt: &Receipt) -> Option<Receipt> {
    let (mut converted, mut carried) = (Some(*receipt), Some(*receipt));
    for (generation, change) in granted.changes_since(receipt.generation)? {
        let next = granted.algorithm_of(generation + 1)?;
        carried = carried.and_then(|receipt| carried_over(&receipt, change, &next));
        if change.from.needs_conversion_to(&next) {
            converted = carried;
        }
    }
    converted
}

/// Returns the receipt for those of its units that certainly counted at the change that ended its generation.
fn carried_over(receipt: &Receipt, Change { at, from }: Change, next: &Algorithm) -> Option<Receipt> {
    let (generation, window) = (receipt.generation + 1, WindowRule::of(next));
    let units = match receipt.spent {
        SpentAt::Interval { .. } => {
            // Only a window rounds the bucket's usage up.
            let pace = from.pace()?;
            let span = pace.ticks(receipt.taken) + pace.span(receipt.units) - pace.ticks(at);
            receipt.units.min(if window.is_some() { pace.units_rounded_up(span) } else { pace.units(span) })
        }
        SpentAt::Slice { start, last_use } => {
            let old = WindowRule::of(&from)?;
            if window.is_some_and(|new| old.has_same_slices(new)) {
                return Some(Receipt { generation, ..*receipt });
            }
            if old.counts_until(last_use, old.slice(start).end) > at { receipt.units } else { 0 }
        }
        SpentAt::Permit(_) | SpentAt::Claim(_) | SpentAt::Nothing => 0,
    };

    // A reset voids the receipts of a paced limit only for as long as a burst takes to refill.
    let units = next.pace().map_or(units, |pace| units.min(pace.burst()));
    let spent = match next.pace() {
        Some(pace) => SpentAt::Interval { end: pace.ticks(at) + pace.span(units) },
        None => SpentAt::Slice { start: window?.slice(at).start, last_use: at },
    };
    (units > 0).then_some(Receipt { generation, taken: at, units, spent, ..*receipt })
}

/// Rescales the end of a receipt's interval through each limit change to the current generation. Returns `None` if the
/// interval had refilled by one of the changes, or if there were too many changes.
pub(super) fn nominal_end(granted: &LimitState, refunds: &Refunds, receipt: &Receipt) -> Option<Ticks> {
    let SpentAt::Interval { end } = receipt.spent else { return None };
    let mut pace = granted.algorithm_of(receipt.generation)?.pace()?;
    let mut end = end.min(MAX_TICKS);
    let mut latest = Some(pace.latest_end(receipt.taken));
    for (generation, change) in granted.changes_since(receipt.generation)? {
        let next = granted.algorithm_of(generation + 1)?.pace()?;
        let actual = refunds.actual_end(generation, receipt.bucket.key, end);

        // The refund history gives the exact end. If it was lost, the end is still at most one burst after `taken`.
        let actual = latest.take().map_or(actual, |latest| actual.min(latest));
        if actual <= pace.ticks(change.at) {
            return None;
        }

        end = pace.rescaled(actual, change.at, next, Rounding::Down);
        pace = next;
    }

    Some(end)
}

/// The earliest that a receipt's interval can end, in the current generation. It needs no refund history, because the
/// units cannot have refilled before they were taken.
pub(super) fn earliest_end(granted: &LimitState, receipt: &Receipt) -> Option<Ticks> {
    let pace = granted.algorithm_of(receipt.generation)?.pace()?;
    let spent = SpentAt::Interval { end: pace.ticks(receipt.taken) + pace.span(receipt.units) };
    nominal_end(granted, &Refunds::default(), &Receipt { spent, ..*receipt })
}

/// The latest that a receipt's interval can end: within a burst of when it was taken, if the limit has not changed since.
pub(super) fn latest_end(granted: &LimitState, receipt: &Receipt, pace: Pace) -> Ticks {
    if receipt.generation == granted.generation { pace.latest_end(receipt.taken) } else { MAX_TICKS }
}

/// Returns whether an interval that ends at `end`, in a receipt of `generation`, has refilled by `now`.
pub(super) fn has_passed(granted: &LimitState, generation: u32, end: Ticks, now: ShardTime) -> bool {
    let Some(changes) = granted.changes_since(generation) else { return true };
    let Some(mut pace) = granted.algorithm_of(generation).and_then(|algorithm| algorithm.pace()) else { return true };

    // `end` is in the ticks of its generation. Replay the rescaling of each later change, rounding up to protect the
    // limit.
    let mut end = end.min(MAX_TICKS);
    for (generation, change) in changes {
        let Some(next) = granted.algorithm_of(generation + 1).and_then(|algorithm| algorithm.pace()) else {
            return true;
        };

        if end <= pace.ticks(change.at) {
            return true;
        }

        end = pace.rescaled(end, change.at, next, Rounding::Up);
        pace = next;
    }

    end <= pace.ticks(now)
}

/// Returns the start of the slice that now holds a receipt's units, or `None` if they had expired by a limit change.
pub(super) fn slice_now(granted: &LimitState, receipt: &Receipt, now: ShardTime) -> Option<ShardTime> {
    let SpentAt::Slice { mut start, last_use: mut taken } = receipt.spent else { return None };

    // All windows of a counter share one slice, so only the time shows that the receipt's window may have ended.
    if granted.algorithm.is_counter() && taken < now {
        return None;
    }
    for (generation, change) in granted.changes_since(receipt.generation)? {
        // A change of window boundaries moves earlier units into the slice that contains the change.
        let old = WindowRule::of(&change.from)?;
        let new = WindowRule::of(&granted.algorithm_of(generation + 1)?)?;
        if old.has_same_slices(new) {
            continue;
        }

        if old.counts_until(taken, old.slice(start).end) <= change.at {
            return None;
        }

        (start, taken) = (new.slice(change.at).start, change.at);
    }

    Some(start)
}
