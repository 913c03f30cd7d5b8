//! Upholds the open breakers and penalties that the cluster reported, until their retry time.

use std::sync::Arc;

use tollgate_api::{AcquireRequest, LimitAnswer};
use tollgate_limiter::{BucketStatus, Key, LimitName};

use super::cache::Cache;
use super::matching::{Bucket, request_key};
use super::ruling::Ruling;
use super::usage::{Refill, nanos};
use crate::response::BREAKER_OPEN;

/// Maximum number of cached denials. Beyond it, the least recently used ones are evicted.
const MAX_DENIALS: usize = 10_000;

/// Denials by guards, each with the monotonic time at which it ends.
pub(super) struct Guards(Cache<(LimitAnswer, i64)>);

impl Guards {
    pub(super) fn new() -> Self {
        Self(Cache::new(MAX_DENIALS))
    }

    /// Records a response. Returns true if it is a guard's denial, which describes no bucket.
    pub(super) fn observe(&mut self, request: &AcquireRequest<'_>, states: &[LimitAnswer], now_ns: i64) -> bool {
        let denial = states.iter().find(|state| state.name.starts_with("guard/"));
        if let Some(state) = denial {
            let [endpoint, caller] = keys(request);
            let until_ns = now_ns.saturating_add(nanos(state.retry_after_ms.unwrap_or(0)));
            self.0.insert(if &*state.name == BREAKER_OPEN { endpoint } else { caller }, (state.clone(), until_ns));
        } else if !self.0.is_empty() {
            keys(request).into_iter().for_each(|key| self.0.remove(key));
        }
        denial.is_some()
    }

    /// The denial that still applies to a request.
    pub(super) fn denial(&mut self, request: &AcquireRequest<'_>, now_ns: i64) -> Option<Ruling> {
        keys(request).into_iter().find_map(|key| {
            let (state, until_ns) = self.0.get(key).filter(|(_, until_ns)| *until_ns > now_ns)?;
            let left_ns = until_ns - now_ns;
            let bucket = Bucket { name: Arc::clone(&state.name), key, refill: Refill::inferred(state), matched: None };
            let status = BucketStatus { limit: 1, remaining: 0, retry_after_ns: left_ns, reset_after_ns: left_ns };
            Some(Ruling { bucket, is_allowed: false, status })
        })
    }
}

/// The keys of a request's breaker and penalty.
fn keys(request: &AcquireRequest<'_>) -> [Key; 2] {
    let endpoint = std::iter::once(Some(&*request.endpoint));
    [Key::of_bucket(&request.prefix, &LimitName::breaker_open(), endpoint), request_key(request, "")]
}
