//! The `circuit_breaker` section and its validation.

use std::time::Duration;

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// Circuit breakers, which suspend calls to a failing upstream.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of circuit breaker settings")]
pub struct CircuitBreaker {
    /// Number of consecutive failures that opens the circuit, 1 to 1,000,000. Default: `5`.
    pub threshold: u64,
    /// How long the circuit stays open before it allows probe calls, `1ms` to `1d`. Default: `60s`.
    #[serde(deserialize_with = "duration::deserialize")]
    pub timeout: Duration,
    /// Percentage of failed calls within a minute that opens the circuit, above 0 and up to 100. Default: `50`.
    pub error_rate: f64,
    /// Minimum number of calls for `error_rate` to apply, 1 to 1,000,000. Default: `20`.
    pub min_calls: u64,
    /// Maximum number of probe calls while the circuit is half-open, 1 to 1,000. Default: `10`.
    pub probes: u32,
    /// Latency, such as `30s`, at which even a successful call counts as failed. If omitted, latency is ignored.
    /// Batch sizes adapt to stay below it.
    #[serde(deserialize_with = "duration::deserialize_some")]
    pub slow_call: Option<Duration>,
    /// Percentage of calls allowed while the circuit is open, 0 to 100. Default: `0`.
    pub open_share: f64,
}

impl Default for CircuitBreaker {
    fn default() -> Self {
        Self {
            threshold: 5,
            timeout: Duration::from_secs(60),
            error_rate: 50.0,
            min_calls: 20,
            probes: 10,
            slow_call: None,
            open_share: 0.0,
        }
    }
}

impl CircuitBreaker {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("threshold", &self.threshold, &(1..=1_000_000))?;
        in_range("min_calls", &self.min_calls, &(1..=1_000_000))?;
        in_range("probes", &self.probes, &(1..=1_000))?;
        if !(self.error_rate > 0.0 && self.error_rate <= 100.0) {
            return Err(FieldError::new("error_rate", "must be a percentage above 0 and at most 100"));
        }
        in_range("open_share", &self.open_share, &(0.0..=100.0))?;
        in_range("timeout", &self.timeout, &(Duration::from_millis(1)..=Duration::from_secs(86_400)))
    }

    /// Warns about a `slow_call` of zero, which is valid but probably a mistake.
    pub(super) fn warning(&self) -> Option<String> {
        let warning = "circuit_breaker.slow_call is 0, so every call counts as failed; omit it to ignore latency";
        (self.slow_call == Some(Duration::ZERO)).then(|| warning.to_owned())
    }
}
