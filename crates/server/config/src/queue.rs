//! The `queue` section and its validation.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use tollgate_adaptive::Sizing;
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// Batch sizes and request queues for adaptive batching.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of queue settings")]
pub struct Queue {
    /// Maximum number of waiting requests per endpoint, 1 to 10,000,000. Further requests get 503. Default: `1000`.
    pub max_size: u64,
    /// Initial batch size in items, 1 to `max_size`. It is capped at `max_batch_size`. Default: `10`.
    pub batch_size: u64,
    /// Maximum batch size in items, 1 to 10,000. Default: `1000`.
    pub max_batch_size: u64,
    /// Algorithm that adapts the batch size. `fixed` keeps the initial size. Default: `sage`.
    pub sizing: Sizing,
    /// Latency target of an upstream call, `1ms` to `1d`. The items of slower calls count as late. Default: `10s`.
    #[serde(deserialize_with = "duration::deserialize")]
    pub latency: Duration,
    /// Scheduling weights of waiting users by their `tier` label, each 1 to 1,000. Unlisted tiers have weight 1.
    pub weights: BTreeMap<String, u64>,
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            max_size: 1000,
            batch_size: 10,
            max_batch_size: 1000,
            sizing: Sizing::default(),
            latency: Duration::from_secs(10),
            weights: BTreeMap::new(),
        }
    }
}

impl Queue {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("max_size", &self.max_size, &(1..=10_000_000))?;
        in_range("max_batch_size", &self.max_batch_size, &(1..=10_000))?;
        in_range("latency", &self.latency, &(Duration::from_millis(1)..=Duration::from_secs(86_400)))?;
        for (tier, weight) in &self.weights {
            in_range(&format!("weights.{tier}"), weight, &(1..=1_000))?;
        }
        if !(1..=self.max_size).contains(&self.batch_size) {
            let problem = format!(
                "must be from 1 to `max_size`, which is {}; `batch_size` defaults to {}",
                self.max_size,
                Self::default().batch_size
            );
            return Err(FieldError::new("batch_size", problem));
        }
        Ok(())
    }
}
