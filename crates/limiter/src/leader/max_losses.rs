//! Divides the units that a crash may cost a bucket between its advance and its limit's allowance.
//!
//! Together they stay below a tenth of the capacity, or within the `max_loss` of a limit that sets one or is a budget.

use std::collections::BTreeMap;

use crate::{Algorithm, COST_UNIT, Limit, LimitId, Planted, ShardTime};

/// The `max_loss` of each limit whose advances it caps.
#[derive(Debug, Default)]
pub(super) struct MaxLosses(BTreeMap<LimitId, u64>);

/// The largest advance and the largest allowance of a limit, in units.
#[derive(Clone, Copy, Debug)]
pub(super) struct LossShares {
    pub(super) advance: u64,
    pub(super) allowance: u64,
}

impl MaxLosses {
    pub(super) fn set(&mut self, id: LimitId, limit: Option<&Limit>) {
        let is_capped =
            |limit: &&Limit| limit.max_loss.is_some() || limit.is_budget() || limit.unit.as_str() == COST_UNIT;
        match limit.filter(is_capped) {
            Some(limit) => self.0.insert(id, limit.max_loss()),
            None => self.0.remove(&id),
        };
    }

    pub(super) fn shares(&self, id: LimitId, algorithm: &Algorithm, horizon_lead_ns: i64) -> LossShares {
        let capacity = algorithm.capacity();
        let within_lead =
            algorithm.pace().map_or(0, |pace| pace.units(pace.ticks(ShardTime::from_nanos(horizon_lead_ns))));

        // Less than a tenth leaves room for the request that asks. A unit that refills within the lead is lost anyway.
        let tenth = (capacity.saturating_sub(1) / 10).max(within_lead.min(1));
        let (total, allowance) = match self.0.get(&id).filter(|_| !Planted::MaxLossIgnored.is_made()) {
            Some(max_loss) => (tenth.max(capacity / 10).min(*max_loss), max_loss.div_ceil(2).min(capacity / 20)),
            None => (tenth, capacity / 100),
        };
        match algorithm {
            // Its requests pass one by one, so it cannot spend more before it counts as idle.
            Algorithm::LeakyBucket(_) => LossShares { advance: total.min(within_lead), allowance: 0 },
            Algorithm::Concurrency { .. } => LossShares { advance: 0, allowance: 0 },
            // The horizon already covers more than a tenth of the burst.
            Algorithm::TokenBucket(pace) if pace.tolerance_ns() / 10 < horizon_lead_ns => {
                LossShares { advance: total, allowance: 0 }
            }
            // A new leader must know the parameters under which a bucket has spent.
            _ if id.is_inline() => LossShares { advance: total, allowance: 0 },
            _ => LossShares { advance: total - allowance, allowance },
        }
    }
}
