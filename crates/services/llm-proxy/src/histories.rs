//! This node's failure and latency history for each caller, context and model.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_llm::FunctionHistory;

use crate::call::Call;
use crate::fair_cache::{FairCache, tenant_key};

/// Maximum number of histories, and how long an idle one is retained.
const MAX_FUNCTIONS: u64 = 10_000;
const MEMORY: Duration = Duration::from_secs(3_600);

/// This byte never occurs in UTF-8.
const SEPARATOR: u8 = 0xff;

/// Histories by function: the caller, its context and the model.
pub(crate) struct Histories(Mutex<FairCache<Arc<Mutex<FunctionHistory>>>>);

impl Default for Histories {
    fn default() -> Self {
        Self(Mutex::new(FairCache::new(MAX_FUNCTIONS)))
    }
}

impl Histories {
    /// Returns the calling function's history with `model`, creating it if needed.
    pub(crate) fn of(&self, call: &Call<'_>, model: &str) -> Arc<Mutex<FunctionHistory>> {
        let function =
            blake3::hash(&[&call.tenant, &call.owner, &call.context, model].map(str::as_bytes).join(&SEPARATOR));
        let function = u128::from_le_bytes(*function.as_bytes().first_chunk().expect("a hash has 32 bytes"));
        let (key, now) = (tenant_key(call.tenant_id(), function), Instant::now());
        let mut cache = self.0.lock();
        cache.renew(key, MEMORY, now).unwrap_or_else(|| {
            let history = Arc::default();
            cache.insert(key, Arc::clone(&history), 1, MEMORY, now);
            history
        })
    }
}
