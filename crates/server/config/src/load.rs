//! The `load` section and its validation.

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;

/// Load-based scaling of limits with `adaptive: true`.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map with `signal`, `from` and `to`")]
pub struct Load {
    /// Measure of load, which each node samples every second. Required.
    pub signal: LoadSignal,
    /// Load up to which adaptive limits apply in full, in the signal's unit. At least 0. Required.
    pub from: f64,
    /// Load at which adaptive limits reach their minimum, in the signal's unit. Must exceed `from`. Required.
    pub to: f64,
    /// Percentage of each adaptive limit that remains at load `to` and above, 1 to 100. Default: `20`.
    #[serde(default = "default_least")]
    pub least: u64,
}

/// A measure of a node's load, sampled every second.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "snake_case")]
pub enum LoadSignal {
    /// CPU utilization of the machine, in percent.
    Processor,
    /// 99th percentile of decision latency, in milliseconds.
    ResponseTime,
}

fn default_least() -> u64 {
    20
}

impl Load {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("least", &self.least, &(1..=100))?;
        if !(self.from >= 0.0 && self.to > self.from && self.to.is_finite()) {
            return Err(FieldError::new("to", "must be greater than `from`, which must be at least 0"));
        }
        Ok(())
    }
}
