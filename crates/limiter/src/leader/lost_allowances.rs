//! Finds the allowances of windows that earlier leaders have left open, and that a bucket must count as spent.
//!
//! An inline bucket can have spent under any rate, and no entry may say which. It therefore counts the lost allowances of
//! all inline limits that could have held it. As in a configured limit, a lower rate takes its units from them first.
//!
//! # Invariants
//!
//! - A bucket's usage in a window never exceeds the highest rate under which it has spent there.
//! - A bucket counts no allowance that was lost before its last reset.

use std::mem::discriminant;

use smallvec::SmallVec;

use super::reset_records::LastReset;
use crate::state::{LimitState, longest_count_ns};
use crate::window::SliceGrant;
use crate::{Algorithm, BucketId, LimitId, Pace, Planted, ShardTime, State};

/// The lost allowances of one bucket, at most one for each leadership.
pub(super) type Lost = SmallVec<SliceGrant, 2>;

/// The lost allowances of inline limits.
#[derive(Debug, Default)]
pub(super) struct LostAllowances {
    /// The limits that have one. Each was busy at a crash, so there are few.
    limits: Vec<LimitId>,
    /// The time by which the earlier leaders have stopped spending.
    spent_by: ShardTime,
}

impl LostAllowances {
    /// Finds those of a leadership that begins.
    pub(super) fn at_takeover(state: &State) -> Self {
        let open = state.limits().with_allowance().filter(|(id, it)| id.is_inline() && it.algorithm.pace().is_none());
        let now = state.stamp().map_or(ShardTime::MIN, |stamp| stamp.at);
        Self { limits: open.map(|(id, _)| id).collect(), spent_by: now.plus(state.deposed_ns(now)) }
    }

    pub(super) fn drop_expired(&mut self, state: &State, now: ShardTime) {
        self.limits
            .retain(|id| state.limit(*id).is_some_and(|limit| limit.has_lost_allowance(state.leadership(), now)));
    }

    /// Returns those that count in the buckets of a limit.
    pub(super) fn of_limit(&self, state: &State, id: LimitId, algorithm: &Algorithm, now: ShardTime) -> Lost {
        let mut lost = Lost::new();
        let ids = if id.is_inline() && !Planted::LossStaysWithRate.is_made() {
            self.limits.as_slice()
        } else {
            std::slice::from_ref(&id)
        };
        for holder in ids.iter().filter_map(|id| state.limit(*id)) {
            for slice in holder.lost_slices(state.leadership(), now) {
                let units =
                    if id.is_inline() { charged(slice.units, &holder.algorithm, algorithm) } else { slice.units };

                // A bucket spends from one allowance at a time.
                match lost.iter_mut().find(|other| other.start == slice.start) {
                    Some(other) => (other.units, other.end) = (other.units.max(units), other.end.max(slice.end)),
                    None => lost.extend((units > 0).then_some(SliceGrant { units, ..*slice })),
                }
            }
        }

        // A token bucket refills from the time of use.
        if algorithm.pace().is_some() {
            lost.iter_mut().for_each(|slice| slice.end = slice.end.min(self.spent_by));
        }
        lost
    }

    /// Returns those that count in one bucket.
    pub(super) fn of_bucket(&self, state: &State, bucket: BucketId, algorithm: &Algorithm, now: ShardTime) -> Lost {
        let mut lost = self.of_limit(state, bucket.limit, algorithm, now);
        if !lost.is_empty()
            && let Some(reset) = LastReset::of_key(state, bucket.key)
        {
            let changed = state.limit(bucket.limit).and_then(LimitState::last_change).map(|change| change.at);
            lost.retain(|slice| match LimitState::owner_of(slice, state.leadership()) {
                Some(leadership) => leadership >= reset.leadership,
                None => changed >= Some(reset.at),
            });
        }
        lost
    }

    /// Returns an upper bound on how long those of the inline limits count, or `None` if there are none.
    pub(super) fn longest_count_ns(&self, state: &State) -> Option<i64> {
        self.limits.iter().filter_map(|id| state.algorithm(*id)).map(|algorithm| longest_count_ns(&algorithm)).max()
    }
}

/// Returns when a token bucket has refilled the `lost` units.
pub(super) fn refilled_at(lost: &[SliceGrant], pace: Pace) -> ShardTime {
    let Some(spent) = lost.iter().map(|slice| slice.end).max() else { return ShardTime::MIN };
    pace.at(pace.ticks(spent) + pace.span(lost.iter().map(|slice| slice.units).sum()))
}

/// Returns how many `units` of an inline window's allowance a crash charges to the buckets of an `other` inline limit.
pub(super) fn charged(units: u64, window: &Algorithm, other: &Algorithm) -> u64 {
    let rate = match (window, other) {
        _ if window.period() != other.period() => 0,
        // A window that is the default shares its buckets with a token bucket.
        (Algorithm::SlidingWindow(_), Algorithm::TokenBucket(pace)) => pace.rate().min(pace.burst()),
        _ if discriminant(window) == discriminant(other) => other.capacity(),
        _ => 0,
    };
    units.saturating_sub(window.capacity().saturating_sub(rate))
}
