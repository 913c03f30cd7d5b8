//! A change of the limits that is in flight.

use std::collections::{BTreeMap, BTreeSet};

use super::spending::Spending;
use crate::{BucketId, LimitId, LimitSpec, ShardTime, State};

/// A change of the limits that was proposed.
#[derive(Debug)]
pub(super) struct Reshaping {
    /// Version of the limits.
    version: u64,
    /// The limits that count by another algorithm from then on, are new, or are gone.
    pub(super) changed: BTreeSet<LimitId>,
    /// One of the new shapes, by which a change that keeps the version is seen to be applied.
    witness: Option<LimitSpec>,
    /// Its stamp, at which the old limits end.
    at: ShardTime,
}

impl Reshaping {
    /// The change of `state` to `shapes`, proposed at `at`.
    pub(super) fn new(state: &State, version: u64, shapes: &[LimitSpec], removed: &[LimitId], at: ShardTime) -> Self {
        let differing = || shapes.iter().filter(|shape| !state.counts_by(shape));
        let changed = differing().map(|shape| shape.id).chain(removed.iter().copied()).collect();
        let change = Self { version, changed, witness: differing().next().copied(), at };
        debug_assert!(version >= state.limits_version() && !change.is_applied(state), "{change:?} changes nothing");
        change
    }

    pub(super) fn is_applied(&self, state: &State) -> bool {
        state.limits_version() >= self.version && self.witness.is_none_or(|shape| state.counts_by(&shape))
    }

    /// True if a limit counts by another algorithm from then on.
    pub(super) fn changes(&self, limit: LimitId) -> bool {
        self.changed.contains(&limit)
    }

    /// When something is given back or charged. While a change of the limit is in flight, that is when it was proposed: what counts
    /// then is counted by the new algorithm, as units, and time that has passed since then is none of them. Nothing exact is taken meanwhile.
    pub(super) fn adjusted_at(in_flight: Option<&Self>, limit: LimitId, now: ShardTime) -> ShardTime {
        in_flight.filter(|change| change.changes(limit)).map_or(now, |change| change.at)
    }
}

/// A bucket that has spent beyond the horizon when counted by a new shape.
pub(super) struct Spent {
    pub(super) bucket: BucketId,
    /// Its arrival by the old shape.
    pub(super) before: ShardTime,
    /// The same by the new one.
    pub(super) after: ShardTime,
}

/// The buckets that the state knows by the horizon alone, and that have spent beyond it when counted by the new shapes.
pub(super) fn spent_beyond_horizon(
    limits: &BTreeMap<LimitId, Spending>,
    state: &State,
    now: ShardTime,
    shapes: &[LimitSpec],
) -> Vec<Spent> {
    let mut spent = Vec::new();
    for shape in shapes {
        let (Some(granted), Some(spending)) = (state.limit(shape.id), limits.get(&shape.id)) else { continue };

        // Windows have no horizon: all that they spent is granted by its slices.
        let Some(new) = shape.algorithm.pace() else { continue };
        for (key, before, after) in spending.rescaled_beyond(granted, now, new, state.horizon()) {
            spent.push(Spent { bucket: BucketId::new(shape.id, key), before, after });
        }
    }

    spent
}
