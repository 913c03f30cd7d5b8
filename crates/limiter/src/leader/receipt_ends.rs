//! Where the units of a receipt count by now, although the limit has changed since it was given.

use crate::gcra::{Rounding, Ticks};
use crate::refunds::Refunds;
use crate::state::LimitState;
use crate::window::WindowRule;
use crate::{Pace, Receipt, ShardTime, SpentAt};

/// Beyond every end that a genuine receipt names: far from overflow when something is added to it.
const MOST_TICKS: Ticks = Ticks::MAX / 4;

/// The end of a receipt's interval as a receipt of the limit's present generation would name it, carried through every change of
/// the limit since; `None` when all of it had refilled at one of them, or they are too many.
pub(super) fn named_end(granted: &LimitState, refunds: &Refunds, receipt: &Receipt) -> Option<Ticks> {
    let SpentAt::Interval { end } = receipt.spent else { return None };
    let mut pace = granted.algorithm_of(receipt.generation)?.pace()?;
    let mut end = end.min(MOST_TICKS);
    let mut latest = Some(pace.latest_end(receipt.taken));
    for (generation, change) in granted.changes_since(receipt.generation)? {
        let next = granted.algorithm_of(generation + 1)?.pace()?;
        let real = refunds.end_now(generation, receipt.bucket.key, end);

        // A receipt's end is exact by its refunds; should they be lost, it is not later than a burst after it was taken.
        let real = latest.take().map_or(real, |latest| real.min(latest));
        if real <= pace.ticks(change.at) {
            return None;
        }

        end = pace.rescaled(real, change.at, next, Rounding::Down);
        pace = next;
    }

    Some(end)
}

/// The latest that a receipt's interval can end: within a burst of when it was taken, if the limit has not changed since.
pub(super) fn latest_end(granted: &LimitState, receipt: &Receipt, pace: Pace) -> Ticks {
    if receipt.generation == granted.generation { pace.latest_end(receipt.taken) } else { MOST_TICKS }
}

/// True if the end that receipts of a generation name has refilled by now.
pub(super) fn has_passed(granted: &LimitState, generation: u32, end: Ticks, now: ShardTime) -> bool {
    let Some(changes) = granted.changes_since(generation) else { return true };
    let Some(mut pace) = granted.algorithm_of(generation).and_then(|algorithm| algorithm.pace()) else { return true };

    // A receipt names the end of its units in ticks of the limit as it was then. Each change of the limit since has rescaled the bucket at
    // a moment of its own, so the end is followed through them, rounded up in favour of the limit.
    let mut end = end.min(MOST_TICKS);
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

/// The start of the slice in which a receipt's units count by now; `None` when they stopped to count at a change of the limit.
pub(super) fn slice_now(granted: &LimitState, receipt: &Receipt) -> Option<ShardTime> {
    let SpentAt::Slice { mut start, last_use: mut taken } = receipt.spent else { return None };
    for (generation, change) in granted.changes_since(receipt.generation)? {
        // A receipt of before a change is of the window that the change fell into.
        let old = WindowRule::of(&change.from)?;
        let new = WindowRule::of(&granted.algorithm_of(generation + 1)?)?;
        if old.cuts_like(new) {
            continue;
        }

        if old.counts_until(taken, old.slice(start).end) <= change.at {
            return None;
        }

        (start, taken) = (new.slice(change.at).start, change.at);
    }

    Some(start)
}
