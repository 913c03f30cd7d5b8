//! The registry of inline limits that release `29a42c8` keeps. It is part of the stored state, and nodes of that build
//! write to it during a rolling upgrade. Later versions bound inline limits for each tenant, in the API service.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tollgate_limiter::LimitId;

/// Days after its last use until a limit may be evicted from a full registry.
const COUNTS_FOR_DAYS: u32 = 2;

/// Use of an inline limit.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct InlineLimitUse {
    /// The limit.
    pub limit: LimitId,
    /// The day of use, in days since the Unix epoch.
    pub day: u32,
    /// Maximum number of distinct limits.
    pub most: u32,
}

/// Inline limits, each with the last day on which it was used.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct InlineLimits(BTreeMap<LimitId, u32>);

impl InlineLimits {
    /// True if the limit is registered as used on this day, or later.
    pub fn is_used(&self, limit: LimitId, day: u32) -> bool {
        self.0.get(&limit).is_some_and(|last| *last >= day)
    }

    /// True if the limit is registered, or the registry has capacity for it.
    pub fn admits(&self, InlineLimitUse { limit, day, most }: InlineLimitUse) -> bool {
        let most = most as usize;
        self.0.contains_key(&limit)
            || self.0.len() < most
            || self.0.values().filter(|last| counts(**last, day)).count() < most
    }

    /// Records the use of a limit. Returns false if the registry is full.
    pub(crate) fn register(&mut self, used: InlineLimitUse) -> bool {
        if !self.admits(used) {
            return false;
        }
        let InlineLimitUse { limit, day, most } = used;
        if !self.0.contains_key(&limit) && self.0.len() >= most as usize {
            self.0.retain(|_, last| counts(*last, day));
        }
        let last = self.0.entry(limit).or_default();
        *last = day.max(*last);
        true
    }
}

/// True if a limit last used on day `last` still counts on `day`.
fn counts(last: u32, day: u32) -> bool {
    last.saturating_add(COUNTS_FOR_DAYS) > day
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_unused_for_two_days_are_evicted_from_a_full_registry() {
        let mut limits = InlineLimits::default();
        let uses = [
            (1, 10, true),
            (2, 11, true),
            (3, 11, false),
            (1, 11, true),
            (3, 12, false),
            (3, 13, true),
            (4, 13, true),
            (1, 13, false),
        ];
        for (limit, day, expected) in uses {
            let limit = LimitId(limit);
            assert_eq!(limits.register(InlineLimitUse { limit, day, most: 2 }), expected, "{limit:?} on day {day}");
        }
    }
}
