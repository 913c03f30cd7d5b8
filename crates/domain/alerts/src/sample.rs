//! The metrics that a node samples every second.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Labels, Values};

/// Upper bounds of the decision latency histogram, in microseconds. The last histogram bucket is unbounded. Each alert
/// threshold is one of these bounds.
pub const LATENCY_BOUNDS_US: [u64; 14] =
    [25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 500_000, 1_000_000];

/// Number of buckets in the latency histogram.
pub const LATENCY_CLASSES: usize = LATENCY_BOUNDS_US.len() + 1;

/// A histogram of decision latencies, with the bounds [`LATENCY_BOUNDS_US`].
pub type Latencies = [u64; LATENCY_CLASSES];

/// A node's current state, and its counts for one second.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Sample {
    /// All requests.
    pub requests: Requests,
    /// Requests by endpoint, for endpoints that have their own series.
    pub endpoints: BTreeMap<String, Requests>,
    /// Denial counts of the limits with the most denials.
    pub denials: BTreeMap<String, u64>,
    /// The keys that were denied most, each with its limit.
    pub denied_keys: Vec<DeniedKey>,
    /// Batch counts by outcome.
    pub batches: Batches,
    /// Utilization of the fullest queue, 0 to 1.
    pub queue: f64,
    /// Number of circuit breaker trips.
    pub circuit_trips: u64,
    /// Redis status, if Redis is configured.
    pub redis: Option<Redis>,
    /// State of the disk.
    pub disk: Disk,
    /// Time without a known leader for each leaderless shard, in milliseconds.
    pub leaderless: BTreeMap<u32, u64>,
    /// The mode: 0 normal, 1 reduced, 2 emergency.
    pub mode: u8,
    /// The `(provider, model)` pairs that are much slower than usual.
    pub slow_models: BTreeSet<(String, String)>,
    /// Queues of the batch service whose groups this node leads.
    pub job_queues: BTreeMap<String, JobQueue>,
    /// The machine's CPU utilization, 0 to 1.
    pub processor: f64,
    /// Reported outcomes of batch items. Peers receive them through [`Sample::for_alerts`].
    #[serde(skip)]
    pub batch_items: BatchItems,
    /// Spike scores of the cluster's keys, or `None` if unknown. Every node computes them, so they are not sent.
    #[serde(skip)]
    pub key_spikes: Option<Values>,
    /// Requests of proxies that were not authorized.
    pub proxy_rejections: u64,
    /// Rejected commands of authorized Redis clients, by command, reason and client.
    pub rejected_commands: Vec<(Labels, u64)>,
    /// The providers whose account failed a call, each with the cause, and those that served one, with `None`.
    pub accounts: BTreeMap<String, Option<String>>,
    /// The buckets of budgets that denied a call, each with the units that the call needed.
    pub budget_denials: BTreeMap<Labels, u64>,
}

impl Sample {
    /// Returns the sample as the alert evaluator needs it: without idle endpoints, and with `batches` counting
    /// reported items, so that rate limiting is not a failure.
    #[must_use]
    pub fn for_alerts(&self) -> Self {
        let BatchItems { succeeded, failed } = self.batch_items;
        let mut sample = Self { batches: Batches { successful: succeeded, partial: 0, failed }, ..self.clone() };
        sample.endpoints.retain(|_, requests| *requests != Requests::default());
        sample
    }
}

/// Batch items by reported outcome.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct BatchItems {
    /// Items that succeeded.
    pub succeeded: u64,
    /// Items that failed, excluding throttled ones.
    pub failed: u64,
}

/// Request counts by outcome, and decision latencies.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Requests {
    /// Allowed requests.
    pub allowed: u64,
    /// Denied requests.
    pub denied: u64,
    /// Requests that got no decision.
    pub failed: u64,
    /// Requests that were decided or rejected according to `on_unavailable`.
    pub degraded: u64,
    /// Latencies of decisions.
    pub latencies: Latencies,
}

/// A key that is denied often.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct DeniedKey {
    /// The limit that denied it.
    pub limit: String,
    /// The values of the limit's `by` labels, as text.
    pub key: String,
    /// Number of denials.
    pub denials: u64,
}

/// Batch counts by outcome.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Batches {
    /// Batches in which all items succeeded.
    pub successful: u64,
    /// Batches in which some items succeeded.
    pub partial: u64,
    /// Batches in which no item succeeded.
    pub failed: u64,
}

/// State of a queue of the batch service.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct JobQueue {
    /// Time that messages have waited while none was run, in milliseconds; 0 while the queue is paused.
    pub stuck_ms: u64,
    /// Messages that failed permanently.
    pub failed: u64,
    /// True if messages are waiting and no worker is alive.
    pub is_without_workers: bool,
}

/// State of Redis.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Redis {
    /// The last operation's latency in milliseconds.
    pub latency_ms: f64,
    /// Duration of the current outage in milliseconds, or 0 if Redis is reachable.
    pub unavailable_ms: u64,
}

/// State of the disk.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Disk {
    /// True if disk writes fail.
    pub has_failed: bool,
    /// Fraction of disk space used, 0 to 1; `None` if unknown.
    pub fill: Option<f64>,
}

impl Requests {
    /// Returns the total number of requests.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.allowed.saturating_add(self.denied).saturating_add(self.failed)
    }

    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        let add = |count: &mut u64, more: u64| *count = count.saturating_add(more);
        add(&mut self.allowed, other.allowed);
        add(&mut self.denied, other.denied);
        add(&mut self.failed, other.failed);
        add(&mut self.degraded, other.degraded);
        self.latencies.iter_mut().zip(other.latencies).for_each(|(count, more)| add(count, more));
    }
}

impl Batches {
    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        let add = |count: &mut u64, more: u64| *count = count.saturating_add(more);
        add(&mut self.successful, other.successful);
        add(&mut self.partial, other.partial);
        add(&mut self.failed, other.failed);
    }
}

/// Returns the latency quantile `q` (0 to 1) in milliseconds, or `None` if the histogram is empty.
///
/// The result is exact at each bound, interpolated between bounds, and capped at the last bound.
#[must_use]
pub fn quantile_ms(latencies: &Latencies, q: f64) -> Option<f64> {
    let total = latencies.iter().fold(0_u64, |sum, count| sum.saturating_add(*count));
    let rank = total as f64 * q;

    // Assume a uniform distribution within each histogram bucket.
    let mut below = 0.0;
    let mut lower_us = 0;
    for (count, upper_us) in latencies.iter().zip(LATENCY_BOUNDS_US) {
        let within = *count as f64;
        if within > 0.0 && below + within >= rank {
            let share = (rank - below) / within;
            return Some((lower_us as f64 + share * (upper_us - lower_us) as f64) / 1e3);
        }

        below += within;
        lower_us = upper_us;
    }

    (total > 0).then_some(lower_us as f64 / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantile_is_interpolated_and_exact_at_the_bounds() {
        let counted = |classes: &[(usize, u64)]| {
            let mut latencies = Latencies::default();
            classes.iter().for_each(|(class, count)| latencies[*class] = *count);
            latencies
        };

        let cases = [
            ("nothing", counted(&[]), None),
            ("one of the first class", counted(&[(0, 1)]), Some(0.02475)),
            ("99 of 100 took at most 500 ms", counted(&[(5, 99), (13, 1)]), Some(1.0)),
            ("two of 100 took longer", counted(&[(5, 98), (13, 2)]), Some(750.0)),
            ("all took longer than the last bound", counted(&[(14, 5)]), Some(1_000.0)),
        ];
        for (claim, latencies, expected) in cases {
            let found = quantile_ms(&latencies, 0.99);
            let is_near = |(one, other): (f64, f64)| (one - other).abs() < 1e-6;
            assert!(found == expected || found.zip(expected).is_some_and(is_near), "{claim}: {found:?}");
        }
    }
}
