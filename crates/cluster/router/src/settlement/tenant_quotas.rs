//! Per-tenant quotas for new reservations, which apply once settlements fill their half of `max_memory`.

use std::collections::BTreeMap;

use tollgate_limiter::TenantId;

/// The quotas add up to `max_memory` divided by this. Each limit of a reservation counts `SETTLEMENT_BYTES`.
const MEMORY_DIVISOR: u64 = 8;
const SETTLEMENT_BYTES: u64 = 250;

/// How long a settlement is stored after its reservation has expired, in nanoseconds.
const RETENTION_NS: i64 = 600_000_000_000;

/// A tenant gets another reservation while it holds fewer settlements than are free.
pub(crate) struct TenantQuotas {
    free: u64,
    held: BTreeMap<TenantId, u64>,
    expiries: BTreeMap<(i64, TenantId), u64>,
}

impl TenantQuotas {
    pub(crate) fn new(max_memory: u64) -> Self {
        Self { free: max_memory / MEMORY_DIVISOR / SETTLEMENT_BYTES, held: BTreeMap::new(), expiries: BTreeMap::new() }
    }

    /// Drops the expired reservations, and returns whether one with this many limits then fits the tenant's quota.
    pub(crate) fn make_capacity(&mut self, tenant: TenantId, limits: u64, now_ns: i64) -> bool {
        while let Some(first) = self.expiries.first_entry().filter(|first| first.key().0 <= now_ns) {
            let ((_, owner), count) = first.remove_entry();
            self.free += count;
            let rest = self.held.remove(&owner).filter(|held| *held > count);
            self.held.extend(rest.map(|held| (owner, held - count)));
        }
        self.held.get(&tenant).unwrap_or(&0) + limits.max(1) <= self.free
    }

    /// Records a reservation that was issued.
    pub(crate) fn add(&mut self, tenant: TenantId, limits: u64, expires_ns: i64) {
        let count = limits.min(self.free);
        self.free -= count;
        *self.held.entry(tenant).or_default() += count;
        *self.expiries.entry((expires_ns.saturating_add(RETENTION_NS), tenant)).or_default() += count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_gets_half_of_what_is_free_until_its_settlements_expire() {
        let mut quotas = TenantQuotas::new(100 * MEMORY_DIVISOR * SETTLEMENT_BYTES);
        let issued = [("a", 0), ("b", 0), ("a", 1), ("a", RETENTION_NS)].map(|(name, now_ns)| {
            let tenant = TenantId::of(name);
            std::iter::from_fn(|| quotas.make_capacity(tenant, 1, now_ns).then(|| quotas.add(tenant, 1, now_ns)))
                .count()
        });
        assert_eq!(issued, [50, 25, 0, 50]);
    }

    #[test]
    fn an_expiry_returns_only_its_own_part_of_a_quota() {
        let (mut quotas, tenant) = (TenantQuotas::new(100 * MEMORY_DIVISOR * SETTLEMENT_BYTES), TenantId::of("a"));
        quotas.add(tenant, 10, 0);
        quotas.add(tenant, 30, 1);
        assert_eq!([40, 41].map(|limits| quotas.make_capacity(tenant, limits, RETENTION_NS)), [true, false]);
    }
}
