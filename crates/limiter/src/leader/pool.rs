//! Decides whether new keys fit in a part of the [memory cap](crate::Budget), and rations its last quarter among tenants.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::{Planted, TenantId};

/// The capacity for one kind of key, and its usage at one instant.
pub(super) struct Pool<'a> {
    pub(super) held: u64,
    pub(super) held_bytes: u64,
    /// Bytes that count against `max_bytes`, but belong to no key.
    pub(super) other_bytes: u64,
    pub(super) max_buckets: u64,
    pub(super) max_bytes: u64,
    pub(super) shares: &'a Shares,
}

/// The number of rationed keys of each tenant that has any.
#[derive(Debug, Default)]
pub(super) struct Shares(Mutex<BTreeMap<TenantId, u64>>);

impl Pool<'_> {
    /// Returns whether new keys are being rejected.
    pub(super) fn is_full(&self) -> bool {
        let largest_share = if self.is_rationed() { self.shares.lock().values().copied().max() } else { None };
        !self.has_capacity_beyond(largest_share.unwrap_or(0))
    }

    /// Returns whether less than an eighth of a cap is left, or a tenant has used up its share.
    pub(super) fn is_nearly_full(&self) -> bool {
        is_near(self.held, self.max_buckets) || is_near(self.bytes_after(0), self.max_bytes) || self.is_full()
    }

    /// Returns whether a request of this tenant may create this many keys, at least 1.
    pub(super) fn has_capacity_for(&self, tenant: Option<TenantId>, keys: u64) -> bool {
        let earlier = keys - 1;
        let rationed = tenant.filter(|_| self.is_rationed_after(earlier) && !Planted::TenantsHaveNoShares.is_made());
        let share = rationed.map_or(0, |tenant| self.shares.lock().get(&tenant).copied().unwrap_or(0) + earlier);
        self.has_capacity_beyond(share + earlier)
    }

    /// Returns whether more than `keys` keys of average size are free.
    fn has_capacity_beyond(&self, keys: u64) -> bool {
        self.held + keys < self.max_buckets && self.bytes_after(keys) < self.max_bytes
    }

    /// Returns whether at most a quarter of the keys or bytes is free.
    pub(super) fn is_rationed(&self) -> bool {
        self.is_rationed_after(0)
    }

    /// Like [`Pool::is_rationed`], once this many keys have been added.
    pub(super) fn is_rationed_after(&self, keys: u64) -> bool {
        self.held + keys >= rationed_from(self.max_buckets) || self.bytes_after(keys) >= rationed_from(self.max_bytes)
    }

    /// The bytes in use once this many keys of average size have been added.
    fn bytes_after(&self, keys: u64) -> u64 {
        self.held_bytes + self.other_bytes + if keys == 0 { 0 } else { self.held_bytes / self.held.max(1) * keys }
    }
}

impl Shares {
    pub(super) fn claim(&self, tenant: TenantId) {
        *self.lock().entry(tenant).or_default() += 1;
    }

    pub(super) fn release(&self, tenant: TenantId) {
        subtract(&mut self.lock(), tenant, 1);
    }

    /// Changes the shares that a leader has `claimed` to `new`.
    pub(super) fn replace(&self, claimed: &mut BTreeMap<TenantId, u64>, new: BTreeMap<TenantId, u64>) {
        if *claimed == new {
            return;
        }
        let mut shares = self.lock();
        new.iter().for_each(|(tenant, count)| *shares.entry(*tenant).or_default() += count);
        std::mem::replace(claimed, new).into_iter().for_each(|(tenant, old)| subtract(&mut shares, tenant, old));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TenantId, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn subtract(shares: &mut BTreeMap<TenantId, u64>, tenant: TenantId, keys: u64) {
    match shares.get_mut(&tenant) {
        Some(count) if *count > keys => *count -= keys,
        _ => drop(shares.remove(&tenant)),
    }
}

/// Returns whether less than an eighth of `cap` is left.
pub(super) fn is_near(held: u64, cap: u64) -> bool {
    held >= cap - cap / 8
}

/// The usage from which the rest of `cap` is rationed.
pub(super) fn rationed_from(cap: u64) -> u64 {
    cap / 4 * 3
}
