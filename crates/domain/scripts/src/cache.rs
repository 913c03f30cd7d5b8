//! The sources that clients can name by their digests.
//!
//! # Invariants
//!
//! - A tenant sees only its own scripts.
//! - A new script evicts its own tenant's least recently used ones. Only if the whole cache is full does it evict those
//!   of the tenant that holds the most.

use std::collections::BTreeMap;

use tollgate_counters::Script;
use tollgate_limiter::TenantId;

use crate::Digest;

/// Maximum size of one tenant's scripts. It fits about a thousand scripts of rate limit libraries.
const MAX_TENANT_BYTES: usize = 1 << 20;

/// Maximum size of all scripts.
const MAX_BYTES: usize = 32 << 20;

/// What a script counts beside its source. It also bounds the number of entries that an eviction scans.
const ENTRY_BYTES: usize = 512;

/// A node's scripts, by tenant. Callers whose tokens are not bound share the tenant `None`.
#[derive(Debug, Default)]
pub struct ScriptCache {
    tenants: BTreeMap<Option<TenantId>, TenantScripts>,
    bytes: usize,
    /// The number of lookups and insertions so far.
    uses: u64,
}

#[derive(Debug, Default)]
struct TenantScripts {
    /// Each script, and the number of its last use.
    scripts: BTreeMap<Digest, (Script, u64)>,
    bytes: usize,
}

impl ScriptCache {
    /// Returns a script, and marks it as used.
    pub fn get(&mut self, tenant: Option<TenantId>, digest: Digest) -> Option<Script> {
        let (script, last_use) = self.tenants.get_mut(&tenant)?.scripts.get_mut(&digest)?;
        self.uses += 1;
        *last_use = self.uses;
        Some(script.clone())
    }

    /// Stores a script under its digest.
    pub fn insert(&mut self, tenant: Option<TenantId>, script: Script) {
        let (own, bytes) = (self.tenants.entry(tenant).or_default(), size(&script));
        self.uses += 1;
        if own.scripts.insert(Digest::of(&script.source), (script, self.uses)).is_none() {
            own.bytes += bytes;
            self.bytes += bytes;
        }

        while self.tenants.get(&tenant).is_some_and(|own| own.bytes > MAX_TENANT_BYTES) {
            self.evict(tenant);
        }
        while self.bytes > MAX_BYTES
            && let Some((&largest, _)) = self.tenants.iter().max_by_key(|(_, own)| own.bytes)
        {
            self.evict(largest);
        }
    }

    /// Removes all scripts of a tenant.
    pub fn flush(&mut self, tenant: Option<TenantId>) {
        self.bytes -= self.tenants.remove(&tenant).map_or(0, |own| own.bytes);
    }

    /// Removes a tenant's least recently used script.
    fn evict(&mut self, tenant: Option<TenantId>) {
        let Some(own) = self.tenants.get_mut(&tenant) else { return };
        let oldest = own.scripts.iter().min_by_key(|(_, (_, last_use))| *last_use).map(|(digest, _)| *digest);
        if let Some((script, _)) = oldest.and_then(|digest| own.scripts.remove(&digest)) {
            own.bytes -= size(&script);
            self.bytes -= size(&script);
        }
        if own.scripts.is_empty() {
            self.tenants.remove(&tenant);
        }
    }
}

fn size(script: &Script) -> usize {
    script.source.len() + ENTRY_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores a script that counts 16 KiB.
    fn insert(cache: &mut ScriptCache, tenant: u32, number: u32) -> Digest {
        let source = format!("return {number:<0$}", (16 << 10) - ENTRY_BYTES - "return ".len());
        let digest = Digest::of(source.as_bytes());
        cache.insert(Some(TenantId::of(tenant)), Script { source: source.into() });
        digest
    }

    fn has(cache: &mut ScriptCache, tenant: u32, digest: Digest) -> bool {
        cache.get(Some(TenantId::of(tenant)), digest).is_some()
    }

    #[test]
    fn a_tenant_evicts_only_its_own_least_recently_used_scripts() {
        let cache = &mut ScriptCache::default();
        let (other, used, unused) = (insert(cache, 1, 0), insert(cache, 2, 1), insert(cache, 2, 2));
        for number in 3..200 {
            insert(cache, 2, number);
            assert!(has(cache, 2, used));
        }
        assert!(has(cache, 1, other) && !has(cache, 2, unused));
        assert_eq!(cache.bytes, MAX_TENANT_BYTES + (16 << 10));
    }

    #[test]
    fn a_full_cache_evicts_from_the_largest_tenant() {
        let cache = &mut ScriptCache::default();
        let small = insert(cache, 0, 0);
        for (tenant, number) in (1..40).flat_map(|tenant| (0..64).map(move |number| (tenant, number))) {
            insert(cache, tenant, number);
        }
        assert!(has(cache, 0, small));
        assert_eq!(cache.bytes, MAX_BYTES);
    }

    #[test]
    fn a_tenant_neither_sees_nor_flushes_the_scripts_of_another() {
        let cache = &mut ScriptCache::default();
        let (first, _, second) = (insert(cache, 1, 1), insert(cache, 1, 1), insert(cache, 2, 2));
        assert!(!has(cache, 2, first));
        cache.flush(Some(TenantId::of(1_u32)));
        assert!(!has(cache, 1, first) && has(cache, 2, second));
        assert_eq!(cache.bytes, 16 << 10);
    }
}
