//! A bounded set of recent observations.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::fair_cache::{FairCache, tenant_key};

/// Maximum number of entries.
const MAX_ENTRIES: u64 = 10_000;

/// Remembers the hashes of observations for a fixed time.
pub(crate) struct Recent {
    entries: Mutex<FairCache<()>>,
    lifetime: Duration,
}

impl Recent {
    pub(crate) fn new(lifetime: Duration) -> Self {
        Self { entries: Mutex::new(FairCache::new(MAX_ENTRIES)), lifetime }
    }

    pub(crate) fn contains(&self, parts: &[&[u8]]) -> bool {
        let key = key(parts);
        self.entries.lock().get(key, Instant::now()).is_some()
    }

    /// Adds or renews an observation. Returns whether it is new.
    pub(crate) fn insert(&self, parts: &[&[u8]]) -> bool {
        let (key, now) = (key(parts), Instant::now());
        let mut entries = self.entries.lock();
        let is_new = entries.renew(key, self.lifetime, now).is_none();
        if is_new {
            entries.insert(key, (), 1, self.lifetime, now);
        }
        is_new
    }
}

fn key(parts: &[&[u8]]) -> u128 {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&part.len().to_le_bytes()).update(part);
    }
    tenant_key(None, u128::from_le_bytes(*hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes")))
}
