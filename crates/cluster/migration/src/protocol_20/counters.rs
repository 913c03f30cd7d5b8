//! A step on counters, which has no database, hashes or scans. Its counts cannot be negative, and its lifetimes cannot
//! double.

use serde::{Deserialize, Serialize};
use tollgate_counters::{
    Call as LiveCall, CounterStep as LiveCounterStep, Excess, Operation, ScriptCall, StepKey, Tally as LiveTally,
};
use tollgate_limiter::{Database, TenantId};

use crate::frozen::Frozen;

#[derive(Deserialize, Serialize)]
pub(super) struct CounterStep {
    keys: Vec<StepKey>,
    tenant: Option<TenantId>,
    calls: Vec<Call>,
}

impl Frozen for CounterStep {
    type Live = LiveCounterStep;

    fn up(self) -> Option<LiveCounterStep> {
        Some(LiveCounterStep {
            keys: self.keys,
            tenant: self.tenant,
            database: Database::default(),
            calls: self.calls.up()?,
        })
    }

    fn down(LiveCounterStep { keys, tenant, calls, .. }: LiveCounterStep) -> Option<Self> {
        if calls.iter().any(LiveCall::is_new) {
            return None;
        }
        Some(Self { keys, tenant, calls: Frozen::down(calls)? })
    }
}

#[derive(Deserialize, Serialize)]
enum Call {
    Command(Operation),
    Script(ScriptCall),
    Tally(Tally),
}

frozen_enum! {
    Call => LiveCall,
    same { Command(operation), Script(call) }
    up {
        Call::Tally(tally) => LiveCall::Tally(tally.up()?),
    }
    down {
        LiveCall::Tally(tally) => Call::Tally(Frozen::down(tally)?),
        LiveCall::Scan(_) => return None,
    }
}

#[derive(Deserialize, Serialize)]
enum Tally {
    Add { amount: u64, ttl_ms: Option<u64>, extends_above: Option<u64> },
    Refund(u64),
    Set { count: u64, ttl_ms: Option<u64> },
    Get,
    Delete,
}

// A node rejects an operation without a counterpart before it forwards the step.
frozen_enum! {
    Tally => LiveTally,
    same { Refund(amount), Get, Delete }
    up {
        Tally::Add { amount, ttl_ms, extends_above: limit } => {
            let excess = if limit.is_some() { Excess::Restarts } else { Excess::Ignored };
            LiveTally::Add { amount: amount.try_into().ok()?, ttl_ms, limit, excess }
        }
        Tally::Set { count, ttl_ms } => LiveTally::Set { count: count.try_into().ok()?, ttl_ms },
    }
    down {
        LiveTally::Add { amount, ttl_ms, limit, excess } => {
            let extends_above = match excess {
                Excess::Ignored => None,
                Excess::Restarts => limit,
                Excess::Doubles => return None,
            };
            Tally::Add { amount: amount.try_into().ok()?, ttl_ms, extends_above }
        }
        LiveTally::Set { count, ttl_ms } => Tally::Set { count: count.try_into().ok()?, ttl_ms },
    }
}

#[cfg(test)]
mod tests {
    use tollgate_raft::codec::encode;

    use super::*;
    use crate::frozen;

    const fn add(amount: i64, limit: Option<u64>, excess: Excess) -> LiveTally {
        LiveTally::Add { amount, ttl_ms: Some(9), limit, excess }
    }

    #[test]
    fn an_operation_has_the_layout_of_the_previous_release() {
        let none = None::<u64>;
        // A variant is encoded as its position, followed by its fields.
        for (live, layout) in [
            (add(3, None, Excess::Ignored), encode(&(0_u32, 3_u64, Some(9_u64), none))),
            (add(3, Some(5), Excess::Restarts), encode(&(0_u32, 3_u64, Some(9_u64), Some(5_u64)))),
            (LiveTally::Set { count: 7, ttl_ms: None }, encode(&(2_u32, 7_u64, none))),
        ] {
            assert_eq!(frozen::down::<Tally>(&encode(&live)).as_ref(), Some(&layout), "{live:?}");
            assert_eq!(frozen::up::<Tally>(&layout).expect("it decodes"), Some(encode(&live)), "{live:?}");
        }
    }

    #[test]
    fn a_negative_amount_and_a_backoff_have_no_counterpart() {
        let negative = LiveTally::Set { count: -1, ttl_ms: None };
        for live in [add(-1, None, Excess::Ignored), add(1, Some(5), Excess::Doubles), negative] {
            assert!(Tally::down(live).is_none(), "{live:?}");
        }
    }
}
