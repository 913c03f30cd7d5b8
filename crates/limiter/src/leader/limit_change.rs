//! Tracks a limit change between its proposal and its commit.

use std::collections::{BTreeMap, BTreeSet};

use super::limit_usages::LimitUsages;
use crate::state::Conversion;
use crate::{BucketId, LimitId, LimitSpec, ShardTime, State};

/// A limit change in flight.
#[derive(Debug)]
pub(super) struct LimitChange {
    /// Version of the limits.
    version: u64,
    /// The limits that are added, removed or given another algorithm.
    pub(super) changed: BTreeSet<LimitId>,
    /// The changed limits whose usage is converted to another kind of algorithm.
    pub(super) conversions: BTreeMap<LimitId, Conversion>,
    /// One of the changed limits, used to detect that a change without a new version has been applied.
    witness: Option<LimitSpec>,
    /// The proposal time, at which the new limits take effect.
    at: ShardTime,
}

impl LimitChange {
    /// The change of `state` to `shapes`, proposed at `at`.
    pub(super) fn new(state: &State, version: u64, shapes: &[LimitSpec], removed: &[LimitId], at: ShardTime) -> Self {
        let differing = || shapes.iter().filter(|shape| !state.counts_by(shape));
        let changed = differing().map(|shape| shape.id).chain(removed.iter().copied()).collect();
        let change = Self { version, changed, conversions: BTreeMap::new(), witness: differing().next().copied(), at };
        debug_assert!(version >= state.limits_version() && !change.is_applied(state), "{change:?} changes nothing");
        change
    }

    pub(super) fn is_applied(&self, state: &State) -> bool {
        state.limits_version() >= self.version && self.witness.is_none_or(|shape| state.counts_by(&shape))
    }

    /// Returns whether the change affects `limit`.
    pub(super) fn changes(&self, limit: LimitId) -> bool {
        self.changed.contains(&limit)
    }

    /// Returns the effective time of a refund or debt.
    ///
    /// While the limit is changing, this is the proposal time. Usage is rescaled from that instant, so time elapsed
    /// since must not count as units. Exact requests take nothing meanwhile.
    pub(super) fn adjusted_at(in_flight: Option<&Self>, limit: LimitId, now: ShardTime) -> ShardTime {
        in_flight.filter(|change| change.changes(limit)).map_or(now, |change| change.at)
    }
}

/// A bucket whose rescaled usage extends beyond the horizon.
pub(super) struct RescaledBucket {
    pub(super) bucket: BucketId,
    /// Arrival time under the old limit.
    pub(super) before: ShardTime,
    /// Arrival time under the new limit.
    pub(super) after: ShardTime,
}

/// Returns the buckets whose usage is covered only by the horizon, and would exceed it under the new limits.
pub(super) fn spent_beyond_horizon(
    limits: &LimitUsages,
    state: &State,
    now: ShardTime,
    shapes: &[LimitSpec],
) -> Vec<RescaledBucket> {
    let mut spent = Vec::new();
    for shape in shapes {
        let (Some(granted), Some(usage)) = (state.limit(shape.id), limits.get(shape.id)) else { continue };

        // Windows have no horizon, because slice grants cover all their usage.
        let paces = granted.algorithm.pace().zip(shape.algorithm.pace());
        let Some((old, new)) = paces.filter(|(old, new)| new.is_slower_than(*old)) else { continue };
        let rescaled = usage.beyond_ceilings(granted).map(|(key, before)| RescaledBucket {
            bucket: BucketId::new(shape.id, key),
            before,
            after: old.rescaled_at(before, now, new),
        });
        spent.extend(rescaled.filter(|rescaled| rescaled.after > state.horizon()));
    }

    spent
}
