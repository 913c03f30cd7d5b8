//! The buckets of keyed requests, which name their buckets instead of matching limits by labels.

use tollgate_limiter::{Key, Matched};

use super::{InlineLimit, Resolved};

/// One bucket of a keyed request, with its limit and cost.
#[derive(Clone, Copy, Debug)]
pub struct KeyedBucket<'a> {
    limit: &'a InlineLimit,
    key: Key,
    cost: u64,
}

impl<'a> KeyedBucket<'a> {
    /// Creates the bucket for `hash`, a collision-resistant hash of the caller's key and its scope.
    #[inline]
    pub fn new(limit: &'a InlineLimit, hash: u128, cost: u64) -> Self {
        Self { limit, key: Key::from_bits(hash ^ limit.keyed_variant), cost }
    }

    /// Identifies the usage that the bucket counts. The buckets of one request must have different ids.
    pub fn id(&self) -> Key {
        self.key
    }

    /// The limit.
    pub fn limit(&self) -> &'a InlineLimit {
        self.limit
    }

    /// The cost in units.
    pub fn cost(&self) -> u64 {
        self.cost
    }

    /// Returns the same bucket with another cost.
    #[must_use]
    pub fn with_cost(self, cost: u64) -> Self {
        Self { cost, ..self }
    }

    /// Converts it for the router's operations on single buckets.
    pub fn to_matched(self) -> Matched {
        self.resolve().to_matched()
    }

    #[inline]
    pub(crate) fn resolve(self) -> Resolved<'a> {
        self.limit.resolved(self.key, self.cost)
    }
}
