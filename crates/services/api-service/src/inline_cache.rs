//! Caches converted inline limits by their JSON text, because clients send the same few limits repeatedly.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustc_hash::FxBuildHasher;
use tokio::time::Instant;
use tollgate_limiter::TenantId;
use tollgate_node::InlineLimit;

/// Size of the direct-mapped cache. A collision replaces the entry, and a miss costs one conversion.
const SLOTS: usize = 1_024;
const MAX_TEXT_BYTES: usize = 1_024;

/// Lifetime of an entry. Converting it again renews its shapes.
const LIFETIME: Duration = Duration::from_secs(1);

pub(crate) struct InlineCache(Box<[Mutex<Option<Entry>>]>);

struct Entry {
    tenant: Option<TenantId>,
    permille: u64,
    text: Box<str>,
    expires: Instant,
    limits: Arc<[InlineLimit]>,
}

impl Default for InlineCache {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| Mutex::default()).collect())
    }
}

impl InlineCache {
    /// Returns the cached limits, or calls `convert`. The key includes the tenant, whose bound labels affect the
    /// result, and the scale factor of adaptive limits.
    pub(crate) fn get(
        &self,
        tenant: Option<TenantId>,
        permille: u64,
        text: &str,
        now: Instant,
        convert: impl FnOnce() -> Option<Vec<InlineLimit>>,
    ) -> Option<Arc<[InlineLimit]>> {
        let slot = &self.0[FxBuildHasher.hash_one((tenant, text)) as usize % SLOTS];
        if let Some(entry) = &*slot.lock()
            && (entry.tenant, entry.permille, &*entry.text) == (tenant, permille, text)
            && now < entry.expires
        {
            return Some(Arc::clone(&entry.limits));
        }
        let limits: Arc<[_]> = convert()?.into();
        if text.len() <= MAX_TEXT_BYTES {
            *slot.lock() = Some(Entry {
                tenant,
                permille,
                text: text.into(),
                expires: now + LIFETIME,
                limits: Arc::clone(&limits),
            });
        }
        Some(limits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_serves_only_its_tenant_and_text_until_it_expires() {
        let (cache, now, owner) = (InlineCache::default(), Instant::now(), Some(TenantId::of("owner")));
        cache.get(owner, 1_000, "{}", now, || Some(Vec::new()));
        let is_cached = |tenant, text: &str, at| cache.get(tenant, 1_000, text, at, || None).is_some();

        assert!(is_cached(owner, "{}", now));
        assert!(!is_cached(owner, "{}", now + LIFETIME));
        for other in 0..10 * SLOTS {
            assert!(!is_cached(Some(TenantId::of(other)), "{}", now) && !is_cached(owner, &other.to_string(), now));
        }
    }
}
