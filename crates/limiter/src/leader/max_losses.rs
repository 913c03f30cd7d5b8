//! Bounds what a crash may cost a bucket. The leader commits that many units ahead, as an advance or as an allowance.
//!
//! A quota may lose nothing. A throttle may lose less than a tenth of its capacity, and no more than refills in an hour.
//! A limit's own `max_loss` replaces both defaults.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::limit::LONGEST_THROTTLE_NS;
use crate::{Algorithm, Limit, LimitId, Planted, ShardTime};

/// The settings of a limit that determine what a crash costs it. The default is that of a plain throttle.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct CrashTerms {
    /// See [`Limit::max_loss`].
    pub max_loss: Option<u64>,
    /// True if the limit hands out slices. They bound a refund, and a successor does not know them.
    pub has_slices: bool,
}

impl CrashTerms {
    /// Returns the terms of a limit.
    pub fn of(limit: &Limit) -> Self {
        let max_loss = limit.max_loss().filter(|_| !Planted::MaxLossIgnored.is_made());
        Self { max_loss, has_slices: limit.slices.is_some() }
    }

    /// Returns whether every unit commits before it is reported, even one that the horizon would cover.
    #[inline]
    pub(super) fn is_lossless(self) -> bool {
        self.max_loss == Some(0)
    }
}

/// The terms of the configured limits. Those of an inline limit come with each request.
#[derive(Debug, Default)]
pub(super) struct ConfiguredTerms {
    /// The terms that differ from the default.
    terms: BTreeMap<LimitId, CrashTerms>,
    budgets: BTreeSet<LimitId>,
    /// The paced limits that are lossless. The fast path looks here, because this set is usually empty.
    without_horizon: BTreeSet<LimitId>,
}

impl ConfiguredTerms {
    pub(super) fn set(&mut self, id: LimitId, limit: Option<&Limit>) {
        self.terms.remove(&id);
        self.budgets.remove(&id);
        self.without_horizon.remove(&id);
        self.terms.extend(limit.map(CrashTerms::of).filter(|it| *it != CrashTerms::default()).map(|it| (id, it)));
        self.budgets.extend(limit.is_some_and(Limit::is_budget).then_some(id));
        let is_paced = limit.is_some_and(|limit| limit.algorithm.pace().is_some());
        self.without_horizon.extend((is_paced && self.of(id).is_lossless()).then_some(id));
    }

    #[inline]
    pub(super) fn of(&self, id: LimitId) -> CrashTerms {
        self.terms.get(&id).copied().unwrap_or_default()
    }

    pub(super) fn is_budget(&self, id: LimitId) -> bool {
        self.budgets.contains(&id)
    }

    /// Returns the part of the shard's `horizon` under which a limit may spend.
    #[inline]
    pub(super) fn horizon(&self, id: LimitId, horizon: ShardTime) -> ShardTime {
        if self.without_horizon.contains(&id) { ShardTime::MIN } else { id.covered(horizon) }
    }
}

/// Returns the most units that a bucket may be granted beyond its usage.
pub(super) fn units_ahead(algorithm: &Algorithm, max_loss: Option<u64>, horizon_lead_ns: i64) -> u64 {
    let refilled_in = |ns| algorithm.pace().map(|pace| pace.units(pace.ticks(ShardTime::from_nanos(ns))));
    let (capacity, within_lead) = (algorithm.capacity(), refilled_in(horizon_lead_ns).unwrap_or(0));

    // Less than a tenth leaves room for the request that asks. A unit that refills within the lead is lost anyway.
    let tenth = (capacity.saturating_sub(1) / 10).max(within_lead.min(1));
    let units = match max_loss {
        Some(max_loss) => max_loss.min(tenth.max(capacity / 10)),
        None => tenth.min(refilled_in(LONGEST_THROTTLE_NS).unwrap_or(tenth)),
    };

    // A leaky bucket passes requests one by one, so it cannot spend more before it counts as idle.
    if matches!(algorithm, Algorithm::LeakyBucket(_)) { units.min(within_lead) } else { units }
}
