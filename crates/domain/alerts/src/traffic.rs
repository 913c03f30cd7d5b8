//! Traffic by key. Nodes exchange reports, from which each node derives the cluster's spikes and daily totals.

mod daily;
mod key_spikes;

use serde::{Deserialize, Serialize};

use crate::Labels;

pub use daily::{DailyTraffic, TrafficSummary};
pub use key_spikes::KeySpikes;

/// Interval between a node's reports, in seconds.
pub const REPORT_PERIOD_S: u64 = 10;

/// A node's traffic since its previous report.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct TrafficReport {
    /// The time that the report covers, in milliseconds.
    pub span_ms: u64,
    /// Allowed requests.
    pub allowed: u64,
    /// Denied requests.
    pub denied: u64,
    /// Requests that got no decision.
    pub failed: u64,
    /// Request counts of the busiest keys, including denied requests.
    pub keys: Vec<(TrafficKey, u64)>,
    /// Approximate number of requests that a key's count may lack; 0 if `keys` is exact and complete.
    pub error: u64,
    /// Denial counts of the most denied keys.
    pub denied_keys: Vec<(TrafficKey, u64)>,
}

/// A key of a limit.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct TrafficKey {
    /// The requests' prefix, or `*` if the limit spans prefixes.
    pub prefix: String,
    /// The limit's name.
    pub limit: String,
    /// The labels that select the bucket, such as `user=42`.
    pub key: String,
}

impl TrafficKey {
    /// Returns the labels of an alert about this key.
    #[must_use]
    pub fn labels(&self) -> Labels {
        let labels = [("key", &self.key), ("limit", &self.limit), ("prefix", &self.prefix)];
        labels.map(|(name, value)| (name.to_owned(), value.clone())).into()
    }
}
