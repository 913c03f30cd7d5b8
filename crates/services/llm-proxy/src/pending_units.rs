//! Counts the batch messages that have seen room in a provider's limits, but have not reserved it yet.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tollgate_limiter::{LimitName, Matched};

/// The units that this node's batch messages are about to reserve, by limit. The number of providers bounds it.
#[derive(Default)]
pub(crate) struct PendingUnits(Mutex<BTreeMap<LimitName, u64>>);

impl PendingUnits {
    /// Adds a message's costs, and returns the units that were pending before it in each limit.
    pub(crate) fn add(&self, limits: &[Matched]) -> Vec<u64> {
        let mut pending = self.0.lock();
        let add = |matched: &Matched| {
            let units = pending.entry(matched.limit.name.clone()).or_default();
            std::mem::replace(units, units.saturating_add(matched.cost))
        };
        limits.iter().map(add).collect()
    }

    pub(crate) fn remove(&self, limits: &[Matched]) {
        let mut pending = self.0.lock();
        for Matched { limit, cost, .. } in limits {
            let left = pending.remove(&limit.name).unwrap_or(0).saturating_sub(*cost);
            pending.extend((left > 0).then(|| (limit.name.clone(), left)));
        }
    }
}
