//! The `modes` section and its validation.

use std::time::Duration;

use serde::Deserialize;
use tollgate_adaptive::{Escalation, ModeRules};
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// Upstream failure thresholds of the `reduced` and `emergency` modes.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of mode settings")]
pub struct Modes {
    /// Thresholds for entering `reduced` mode. Default: `{error_rate: 15, errors: 5, for: 5m}`.
    pub reduced: ModeBounds,
    /// Thresholds for entering `emergency` mode. `error_rate` and `errors` must be at least those of `reduced`.
    /// Default: `{error_rate: 30, errors: 10, for: 10m}`.
    pub emergency: ModeBounds,
    /// Minimum number of calls for a mode's `error_rate` to apply, 1 to 1,000,000. Default: `20`.
    pub min_calls: u64,
    /// Minimum percentage of failed calls for a mode's `errors` to apply, 0 to 100. Default: `1`.
    pub count_rule_min_rate: f64,
}

/// The failure thresholds and minimum duration of a mode.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map with `error_rate`, `errors` and `for`")]
pub struct ModeBounds {
    /// Percentage of failed calls within 15 minutes that activates the mode, above 0 and up to 100. Required.
    pub error_rate: f64,
    /// Number of failed calls within 15 minutes that activates the mode, 1 to 1,000,000. Required.
    pub errors: u64,
    /// Minimum time that the mode stays active, `1s` to `1d`. Required.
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
    /// Returns the rules, with percentages converted to fractions.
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
            return Err(FieldError::new("emergency", "must not have lower thresholds than `reduced`"));
        }
        in_range("min_calls", &self.min_calls, &(1..=1_000_000))?;
        in_range("count_rule_min_rate", &self.count_rule_min_rate, &(0.0..=100.0))
    }
}

impl ModeBounds {
    fn check(&self) -> Result<(), FieldError> {
        if !(self.error_rate > 0.0 && self.error_rate <= 100.0) {
            return Err(FieldError::new("error_rate", "must be a percentage above 0 and at most 100"));
        }
        in_range("errors", &self.errors, &(1..=1_000_000))?;
        in_range("for", &self.lasts, &(Duration::from_secs(1)..=Duration::from_secs(86_400)))
    }
}
