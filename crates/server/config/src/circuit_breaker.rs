//! When to stop calling something that fails.

use std::time::Duration;

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// `circuit_breaker`: when to stop calling something that fails.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of the settings of circuit breakers")]
pub struct CircuitBreaker {
    /// Failures in a row that open it, 1 to 1000000.
    pub threshold: u64,
    /// Time that it stays open before it tries again: 1 ms to 1 day; a number without a unit is seconds.
    #[serde(deserialize_with = "duration::deserialize")]
    pub timeout: Duration,
    /// Share of failed calls within a minute that opens it, in percent: more than 0, at most 100.
    pub error_rate: f64,
    /// Least number of calls for that share to count, 1 to 1000000.
    pub min_calls: u64,
    /// Most calls that are let through while it is half open, 1 to 1000.
    pub probes: u32,
    /// Latency from which on a call counts as failed, whatever its outcome; left out, none does.
    #[serde(deserialize_with = "duration::deserialize_some")]
    pub slow_call: Option<Duration>,
    /// Calls that are let through while it is open, in percent: 0 to 100.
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
            return Err(FieldError::new("error_rate", "must be more than 0 and at most 100, for it is in percent"));
        }
        in_range("open_share", &self.open_share, &(0.0..=100.0))?;
        in_range("timeout", &self.timeout, &(Duration::from_millis(1)..=Duration::from_secs(86_400)))
    }
}
