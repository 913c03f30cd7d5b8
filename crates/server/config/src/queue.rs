//! Batches: how many items a call should have, and how many requests wait for units.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use tollgate_adaptive::Sizing;
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// `queue`: batches of items, and the requests that wait for units of them.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of the settings of the queue")]
pub struct Queue {
    /// Most requests that wait for one endpoint, 1 to 10000000; further ones are refused.
    pub max_size: u64,
    /// Items of the first call, 1 to `max_size`.
    pub batch_size: u64,
    /// Most items of a call, 1 to 10000.
    pub max_batch_size: u64,
    /// Algorithm by which the size of calls is found; `fixed` keeps that of the first.
    pub sizing: Sizing,
    /// Latency of a call up to which its items count as done in time: 1 ms to 1 day.
    #[serde(deserialize_with = "duration::deserialize")]
    pub latency: Duration,
    /// Shares of users who wait, by their label `tier`: 1 to 1000; 1 for tiers that are not named.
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
            let problem = format!("must be from 1 to `max_size`, which is {}", self.max_size);
            return Err(FieldError::new("batch_size", problem));
        }
        Ok(())
    }
}
