//! Bounds the number of different inline limits in use. Each shape (algorithm, rate, period and burst) costs a table in
//! every shard that enforces it.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_limiter::{LimitId, TenantId};

/// Shapes that a tenant can always have, however many the others use.
const GUARANTEED: usize = 100;

/// Shortest time between two searches for expired shapes.
const EVICTION_INTERVAL: Duration = Duration::from_secs(1);

/// The shapes that requests to this node have used: at most `capacity`, plus [`GUARANTEED`] for each tenant.
pub(crate) struct InlineShapes {
    capacity: usize,
    total: usize,
    expiries: BTreeMap<Option<TenantId>, BTreeMap<LimitId, Instant>>,
    evicted: Option<Instant>,
}

impl InlineShapes {
    pub(crate) fn new(capacity: u32) -> Self {
        Self { capacity: capacity as usize, total: 0, expiries: BTreeMap::new(), evicted: None }
    }

    /// Records that a tenant needs a shape for `lifetime`. Returns false if the tenant has no capacity for another shape.
    pub(crate) fn admit(&mut self, tenant: Option<TenantId>, shape: LimitId, lifetime: Duration, now: Instant) -> bool {
        if let Some(expiry) = self.expiries.get_mut(&tenant).and_then(|shapes| shapes.get_mut(&shape)) {
            *expiry = (now + lifetime).max(*expiry);
            return true;
        }
        if self.total >= self.capacity && self.evicted.is_none_or(|evicted| now >= evicted + EVICTION_INTERVAL) {
            self.evict(now);
        }

        let shapes = self.expiries.entry(tenant).or_default();
        let fits = self.total < self.capacity || shapes.len() < GUARANTEED.min(self.capacity);
        if fits {
            shapes.insert(shape, now + lifetime);
            self.total += 1;
        }
        fits
    }

    fn evict(&mut self, now: Instant) {
        self.expiries.retain(|_, shapes| {
            shapes.retain(|_, expiry| *expiry > now);
            !shapes.is_empty()
        });
        self.total = self.expiries.values().map(BTreeMap::len).sum();
        self.evicted = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn admitted(table: &mut InlineShapes, tenant: u128, shapes: std::ops::Range<u64>, now: Instant) -> usize {
        shapes.filter(|shape| table.admit(Some(TenantId::of(tenant)), LimitId(*shape), MINUTE, now)).count()
    }

    #[test]
    fn a_full_table_leaves_other_tenants_their_share() {
        let (mut table, now) = (InlineShapes::new(500), Instant::now());
        assert_eq!(admitted(&mut table, 1, 0..600, now), 500);
        assert_eq!(admitted(&mut table, 2, 1_000..1_600, now), GUARANTEED);
    }

    #[test]
    fn only_unused_shapes_are_evicted() {
        let (mut table, now) = (InlineShapes::new(5), Instant::now());
        assert_eq!(admitted(&mut table, 1, 0..9, now), 5);
        assert_eq!(admitted(&mut table, 1, 0..2, now + MINUTE / 2), 2);
        assert_eq!(admitted(&mut table, 1, 10..19, now + MINUTE), 3);
    }
}
