//! Chooses the replicated circuit breakers to close when their table fills. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tollgate_node::{BreakerRecord, MAX_BREAKERS};

use crate::tenant::owner_of;

/// The table size at which a new breaker evicts others. The remaining capacity absorbs concurrent proposals.
const EVICT_FROM: usize = MAX_BREAKERS * 9 / 10;

/// A breaker is abandoned if no request has probed it this long after its timeout, in milliseconds.
const ABANDONED_AFTER_MS: i64 = 600_000;

/// Selects a breaker to evict for `lane`, if the table is nearly full. Prefers abandoned breakers, then the owner with
/// the most breakers, then the earliest timeout.
pub(crate) fn victim(breakers: &BTreeMap<String, BreakerRecord>, lane: &str, now_ms: i64) -> Option<String> {
    if breakers.len() < EVICT_FROM || breakers.contains_key(lane) {
        return None;
    }

    let mut owned = BTreeMap::from([(owner_of(lane), 1_usize)]);
    breakers.keys().for_each(|name| *owned.entry(owner_of(name)).or_default() += 1);
    let victim = breakers.iter().max_by_key(|(name, record)| {
        let is_abandoned = record.until_ms.saturating_add(ABANDONED_AFTER_MS) <= now_ms;
        (is_abandoned, owned[owner_of(name)], Reverse(record.until_ms))
    });
    victim.map(|(name, _)| name.clone())
}

#[cfg(test)]
mod tests {
    use tollgate_adaptive::BreakerState;

    use super::*;

    #[test]
    fn the_largest_owner_loses_a_breaker_unless_one_is_abandoned() {
        let open = |until_ms| BreakerRecord { state: BreakerState::Open, openings: 1, until_ms };
        let flooded = |number| format!("app:{number}@0123456789abcdef");
        let mut breakers: BTreeMap<_, _> =
            (1..EVICT_FROM as i64).map(|number| (flooded(number), open(number))).collect();
        assert_eq!(victim(&breakers, "app:pay", 0), None);

        breakers.insert("app:pay".to_owned(), open(0));
        assert_eq!(victim(&breakers, "app:pay", 0), None);
        assert_eq!(victim(&breakers, "app:new", 0), Some(flooded(1)));
        assert_eq!(victim(&breakers, &flooded(0), 0), Some(flooded(1)));
        assert_eq!(victim(&breakers, "app:new", ABANDONED_AFTER_MS).as_deref(), Some("app:pay"));
    }
}
