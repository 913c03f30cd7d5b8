//! The `jobs` section and its validation.

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;

/// Batch jobs: queues of messages that workers send to LLM providers.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of job settings")]
pub struct Jobs {
    /// Number of Raft groups that job queues are distributed over, 0 to 64. Fixed when the cluster is created. 0
    /// disables batch jobs, spend reports, `record` and `warn_at`. Default: `4`.
    pub groups: u32,
    /// Maximum number of concurrent provider calls by this node's workers, across all queues, 1 to 1,000. Default:
    /// `32`.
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
