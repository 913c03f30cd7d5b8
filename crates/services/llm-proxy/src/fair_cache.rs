//! A bounded cache in which a tenant cannot evict the entries of one that holds less.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use tokio::time::Instant;
use tollgate_limiter::TenantId;

/// Number of low key bits that identify an entry. The high bits identify the tenant, so any node can attribute a key.
const ENTRY_BITS: u32 = 96;

/// Maximum time for which expired entries can displace live ones.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The key of a tenant's entry with this hash. Unbound callers count as one tenant.
pub(crate) fn tenant_key(tenant: Option<TenantId>, hash: u128) -> u128 {
    let mut hasher = DefaultHasher::new();
    tenant.hash(&mut hasher);
    u128::from(hasher.finish()) << ENTRY_BITS | hash >> (u128::BITS - ENTRY_BITS)
}

fn owner(key: u128) -> u32 {
    (key >> ENTRY_BITS) as u32
}

/// A cache keyed by [`tenant_key`]. When full, it evicts the least recently used entry of the heaviest tenant.
pub(crate) struct FairCache<V> {
    capacity: u64,
    weight: u64,
    uses: u64,
    swept: Option<Instant>,
    entries: BTreeMap<u128, Entry<V>>,
    /// The keys by owner and last use.
    by_use: BTreeMap<(u32, u64), u128>,
    weights: BTreeMap<u32, u64>,
}

struct Entry<V> {
    value: V,
    weight: u64,
    last_use: u64,
    expires: Instant,
}

impl<V: Clone> FairCache<V> {
    pub(crate) fn new(capacity: u64) -> Self {
        Self {
            capacity,
            weight: 0,
            uses: 0,
            swept: None,
            entries: BTreeMap::new(),
            by_use: BTreeMap::new(),
            weights: BTreeMap::new(),
        }
    }

    pub(crate) fn get(&mut self, key: u128, now: Instant) -> Option<V> {
        let entry = self.entries.get_mut(&key).filter(|entry| entry.expires > now)?;
        self.uses += 1;
        self.by_use.remove(&(owner(key), entry.last_use));
        self.by_use.insert((owner(key), self.uses), key);
        entry.last_use = self.uses;
        Some(entry.value.clone())
    }

    /// Like [`FairCache::get`], and restarts the lifetime of the entry.
    pub(crate) fn renew(&mut self, key: u128, lifetime: Duration, now: Instant) -> Option<V> {
        let value = self.get(key, now)?;
        self.entries.get_mut(&key)?.expires = now + lifetime;
        Some(value)
    }

    pub(crate) fn insert(&mut self, key: u128, value: V, weight: u64, lifetime: Duration, now: Instant) {
        if self.swept.is_none_or(|swept| now >= swept + SWEEP_INTERVAL) {
            self.sweep(now);
        }
        self.remove(key);
        let weight = weight.max(1);
        if weight > self.capacity || lifetime.is_zero() {
            return;
        }
        self.uses += 1;
        self.weight += weight;
        *self.weights.entry(owner(key)).or_default() += weight;
        self.by_use.insert((owner(key), self.uses), key);
        self.entries.insert(key, Entry { value, weight, last_use: self.uses, expires: now + lifetime });

        while self.weight > self.capacity
            && let Some((heaviest, _)) = self.weights.iter().max_by_key(|(_, weight)| **weight)
            && let Some((_, oldest)) = self.by_use.range((*heaviest, 0)..).next()
        {
            self.remove(*oldest);
        }
    }

    /// Frees the entries that have expired.
    pub(crate) fn sweep(&mut self, now: Instant) {
        self.swept = Some(now);
        let expired: Vec<_> =
            self.entries.iter().filter(|(_, entry)| entry.expires <= now).map(|(key, _)| *key).collect();
        expired.into_iter().for_each(|key| self.remove(key));
    }

    fn remove(&mut self, key: u128) {
        let Some(entry) = self.entries.remove(&key) else { return };
        self.by_use.remove(&(owner(key), entry.last_use));
        self.weight -= entry.weight;
        if let Some(weight) = self.weights.get_mut(&owner(key)).filter(|weight| **weight > entry.weight) {
            *weight -= entry.weight;
        } else {
            self.weights.remove(&owner(key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn key(tenant: &str, number: u128) -> u128 {
        tenant_key(Some(TenantId::of(tenant)), number << 64)
    }

    #[test]
    fn a_flood_leaves_another_tenant_its_half_whichever_comes_first() {
        for order in [[("quiet", 5), ("loud", 100)], [("loud", 100), ("quiet", 5)]] {
            let (mut cache, now) = (FairCache::new(10), Instant::now());
            for (tenant, count) in order {
                (0..count).for_each(|number| cache.insert(key(tenant, number), number, 1, HOUR, now));
            }
            let mut cached =
                |tenant| (0..100).filter_map(|number| cache.get(key(tenant, number), now)).collect::<Vec<_>>();
            assert_eq!((cached("quiet"), cached("loud")), (vec![0, 1, 2, 3, 4], vec![95, 96, 97, 98, 99]));
        }
    }

    #[test]
    fn entries_leave_by_disuse_and_by_age() {
        let (mut cache, now) = (FairCache::new(10), Instant::now());
        for (number, weight) in [(1, 5), (2, 5), (3, 5), (4, 11)] {
            cache.get(key("a", 1), now);
            cache.insert(key("a", number), (), weight, HOUR, now);
        }
        assert_eq!([1, 2, 3, 4].map(|number| cache.get(key("a", number), now).is_some()), [true, false, true, false]);

        assert_eq!(cache.get(key("a", 1), now + HOUR), None);
        cache.sweep(now + HOUR);
        assert_eq!((cache.weight, cache.entries.len(), cache.by_use.len(), cache.weights.len()), (0, 0, 0, 0));
    }
}
