//! Users who are denied again and again.

use std::time::Duration;

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// `penalty`: when batches of a user who is denied often are refused for a while.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map of the settings of penalties")]
pub struct Penalty {
    /// Denials within a minute, 1 to 1000000.
    pub after: u32,
    /// Length of a penalty: 1 ms to 1 day.
    #[serde(rename = "for", deserialize_with = "duration::deserialize")]
    pub lasts: Duration,
}

impl Penalty {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("after", &self.after, &(1..=1_000_000))?;
        in_range("for", &self.lasts, &(Duration::from_millis(1)..=Duration::from_secs(86_400)))
    }
}
