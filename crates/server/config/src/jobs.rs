//! Jobs: queues of messages that workers send to AI providers.

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;

/// `jobs`: the batch service.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of the settings of jobs")]
pub struct Jobs {
    /// Raft groups over which the queues are spread, 0 to 64; fixed once there is data. With 0 there is no batch service.
    pub groups: u32,
    /// Most calls to providers that the workers of this node have in flight, 1 to 10000.
    pub max_in_flight: u32,
}

impl Default for Jobs {
    fn default() -> Self {
        Self { groups: 4, max_in_flight: 32 }
    }
}

impl Jobs {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("groups", &self.groups, &(0..=64))?;
        in_range("max_in_flight", &self.max_in_flight, &(1..=1_000))
    }
}
