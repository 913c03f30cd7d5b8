//! When adaptive limits are cut.

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;

/// `load`: the signal of each node by which limits with `adaptive: true` are cut, beside the mode.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map of the settings of the load")]
pub struct Load {
    /// The signal.
    pub signal: LoadSignal,
    /// Reading up to which limits hold in full.
    pub from: f64,
    /// Reading from which on only the least part of them holds; more than `from`.
    pub to: f64,
    /// Least part of adaptive limits that stays, in percent: 1 to 100.
    #[serde(default = "default_least")]
    pub least: u64,
}

/// A reading of a node, a second.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "snake_case")]
pub enum LoadSignal {
    /// Share of the machine's processor time that is used, in percent.
    Processor,
    /// 99th percentile of the time that decisions take, in milliseconds.
    ResponseTime,
}

fn default_least() -> u64 {
    20
}

impl Load {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("least", &self.least, &(1..=100))?;
        if !(self.from >= 0.0 && self.to > self.from && self.to.is_finite()) {
            return Err(FieldError::new("to", "must be more than `from`, which must be at least 0"));
        }
        Ok(())
    }
}
