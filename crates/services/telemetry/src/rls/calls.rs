//! The metrics of the rate limit service that count whole calls.

use metrics::{Counter, Histogram};
use tokio::time::Instant;

use crate::names;
use crate::protocols::FrontError;
use crate::registry::MetricRegistry;

/// The metrics of the service's calls.
pub struct RlsCalls {
    global_shadow_mode: Counter,
    domain_not_found: Counter,
    envoy: Option<EnvoyCalls>,
}

/// The series under the names of envoyproxy/ratelimit.
struct EnvoyCalls {
    requests: Counter,
    seconds: Histogram,
    backend_errors: Counter,
    service_errors: Counter,
}

/// Records the duration of a call when it is dropped, which includes a call that Envoy has cancelled.
pub struct TimedCall<'a>(&'a Histogram, Instant);

impl RlsCalls {
    pub(super) fn new(registry: &MetricRegistry, has_envoy_names: bool) -> Self {
        let method = [("grpc_method", "ShouldRateLimit")];
        let envoy = has_envoy_names.then(|| EnvoyCalls {
            requests: registry.counter_of(&names::ENVOY_REQUESTS, &method),
            seconds: registry.histogram_of(&names::ENVOY_RESPONSE_SECONDS, &method),
            backend_errors: registry.counter_of(&names::ENVOY_ERRORS, &[("err_type", "redis_error")]),
            service_errors: registry.counter_of(&names::ENVOY_ERRORS, &[("err_type", "service_error")]),
        });
        Self {
            global_shadow_mode: registry.counter(&names::RLS_GLOBAL_SHADOW_MODE),
            domain_not_found: registry.counter(&names::RLS_DOMAIN_NOT_FOUND),
            envoy,
        }
    }

    /// Counts a gRPC call, and times it.
    pub fn begin(&self) -> Option<TimedCall<'_>> {
        let envoy = self.envoy.as_ref()?;
        envoy.requests.increment(1);
        Some(TimedCall(&envoy.seconds, Instant::now()))
    }

    /// Counts a request that got an error.
    pub fn failed(&self, error: FrontError) {
        match (&self.envoy, error) {
            (Some(envoy), FrontError::Unavailable) => envoy.backend_errors.increment(1),
            (Some(envoy), FrontError::Invalid | FrontError::Unauthorized) => envoy.service_errors.increment(1),
            (None, _) => {}
        }
    }

    /// Counts a request that only the service's shadow mode has allowed.
    pub fn shadowed(&self) {
        self.global_shadow_mode.increment(1);
    }

    /// Counts the descriptors of a request whose domain has no rules.
    pub fn domain_not_found(&self, descriptors: u64) {
        self.domain_not_found.increment(descriptors);
    }
}

impl Drop for TimedCall<'_> {
    fn drop(&mut self) {
        self.0.record(self.1.elapsed());
    }
}
