//! When the cluster does less because its upstreams fail.

use std::time::Duration;

use serde::Deserialize;
use tollgate_adaptive::{Escalation, ModeRules};
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// `modes`: when the cluster does less because its upstreams fail.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of the settings of modes")]
pub struct Modes {
    /// From these failures on the mode is `reduced` at least.
    pub reduced: ModeBounds,
    /// From these on it is `emergency`.
    pub emergency: ModeBounds,
    /// Least number of calls for a share of failed ones to count, 1 to 1000000.
    pub min_calls: u64,
    /// Least share of failed calls for their number to count, in percent: 0 to 100.
    pub count_rule_min_rate: f64,
}

/// Failures of 15 minutes that begin a mode, and the least time that it lasts.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map with `error_rate`, `errors` and `for`")]
pub struct ModeBounds {
    /// Share of failed calls in percent: more than 0, at most 100.
    pub error_rate: f64,
    /// Number of failed calls, 1 to 1000000.
    pub errors: u64,
    /// Least time of the mode: 1 s to 1 day.
    #[serde(rename = "for", deserialize_with = "duration::deserialize")]
    pub lasts: Duration,
}

impl Default for Modes {
    fn default() -> Self {
        let ModeRules { reduced, emergency, min_calls, count_rule_min_rate, dwell } = ModeRules::default();
        let bounds =
            |Escalation { error_rate, errors }, lasts| ModeBounds { error_rate: error_rate * 100.0, errors, lasts };
        Self {
            reduced: bounds(reduced, dwell[0]),
            emergency: bounds(emergency, dwell[1]),
            min_calls,
            count_rule_min_rate: count_rule_min_rate * 100.0,
        }
    }
}

impl Modes {
    /// The rules, with shares instead of percentages.
    pub fn rules(&self) -> ModeRules {
        let escalation =
            |bounds: &ModeBounds| Escalation { error_rate: bounds.error_rate / 100.0, errors: bounds.errors };
        ModeRules {
            reduced: escalation(&self.reduced),
            emergency: escalation(&self.emergency),
            min_calls: self.min_calls,
            count_rule_min_rate: self.count_rule_min_rate / 100.0,
            dwell: [self.reduced.lasts, self.emergency.lasts],
        }
    }

    pub(super) fn check(&self) -> Result<(), FieldError> {
        self.reduced.check().map_err(|error| error.within("reduced"))?;
        self.emergency.check().map_err(|error| error.within("emergency"))?;
        if self.emergency.error_rate < self.reduced.error_rate || self.emergency.errors < self.reduced.errors {
            return Err(FieldError::new("emergency", "must not begin before `reduced` does"));
        }
        in_range("min_calls", &self.min_calls, &(1..=1_000_000))?;
        in_range("count_rule_min_rate", &self.count_rule_min_rate, &(0.0..=100.0))
    }
}

impl ModeBounds {
    fn check(&self) -> Result<(), FieldError> {
        if !(self.error_rate > 0.0 && self.error_rate <= 100.0) {
            return Err(FieldError::new("error_rate", "must be more than 0 and at most 100, for it is in percent"));
        }
        in_range("errors", &self.errors, &(1..=1_000_000))?;
        in_range("for", &self.lasts, &(Duration::from_secs(1)..=Duration::from_secs(86_400)))
    }
}
