//! The `penalty` section and its validation.

use std::time::Duration;

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// Temporary blocking of requests from frequently denied users.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map with `after` and `for`")]
pub struct Penalty {
    /// Number of denials within a minute after which a user is blocked, 1 to 1,000,000. Required.
    pub after: u32,
    /// How long the user stays blocked, `1ms` to `1d`. Required.
    #[serde(rename = "for", deserialize_with = "duration::deserialize")]
    pub lasts: Duration,
}

impl Penalty {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("after", &self.after, &(1..=1_000_000))?;
        in_range("for", &self.lasts, &(Duration::from_millis(1)..=Duration::from_secs(86_400)))
    }
}
