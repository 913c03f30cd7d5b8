//! The signals that alert rules evaluate.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Subject of an alert beside its rule: a node, a shard, a limit. Empty for the whole cluster.
pub type Labels = BTreeMap<String, String>;

/// The label that holds a node's ID.
pub(crate) const NODE_LABEL: &str = "node";

/// Present values of all signals.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Readings {
    /// Values by signal and labels. `None` is unknown, and absent labels mean 0. An absent signal was not measured.
    pub values: BTreeMap<Signal, Values>,
    /// Signals with incomplete data, whose values are lower bounds.
    pub partial: BTreeSet<Signal>,
}

impl Readings {
    /// Sets a signal that is true or false of each node.
    pub fn set_flags(&mut self, signal: Signal, nodes: &BTreeMap<u64, bool>) {
        let labels = |node: &u64| Labels::from([(NODE_LABEL.to_owned(), node.to_string())]);
        self.values.insert(signal, nodes.iter().map(|(node, flag)| (labels(node), Some(f64::from(*flag)))).collect());
    }
}

/// Values of a signal, by subject.
pub type Values = BTreeMap<Labels, Option<f64>>;

/// A continuously measured value. Signals are cluster-wide unless noted, and rates cover the last minute.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Signal {
    /// Requests that got no decision, in percent of all.
    ErrorRate,
    /// The fullest queue, in percent of its limit.
    QueueFull,
    /// Circuits that opened, per minute.
    CircuitTrips,
    /// The 99th percentile of the time that decisions took, in milliseconds.
    ResponseTime,
    /// Percentage of batches that were not fully granted.
    BatchFailures,
    /// The greatest latency of Redis that a node sees, in milliseconds.
    RedisLatency,
    /// For how long a node has not reached its Redis, in seconds; of each node.
    RedisUnavailable,
    /// Denials per minute; of each limit.
    Breaches,
    /// Denials of one key per minute; of each limit and key of those that are denied most.
    KeyDenials,
    /// Deviation of an endpoint's request rate from its own history, see [`Spike`](super::Spike); of each endpoint.
    UsageSpike,
    /// Seconds of the last minute with degraded decisions, on the worst node.
    Degraded,
    /// For how long a shard has had no leader, in seconds; of each shard.
    Leaderless,
    /// 1 if disk writes fail, per node.
    DiskFailed,
    /// Fill level of the disk, in percent; of each node.
    DiskFull,
    /// 1 if no sample has arrived for five seconds, per node.
    NodeDown,
    /// The mode of the cluster: 0 normal, 1 reduced, 2 emergency.
    Mode,
    /// 1 where a model of an AI provider takes much longer than usual; of each model.
    ProviderSlow,
    /// Time that messages of a queue have waited while none was run, in seconds; of each queue.
    QueueStuck,
    /// Permanently failed messages per minute, per queue.
    DeadLetters,
    /// 1 where messages wait and no worker is alive; of each queue.
    WorkersAway,
    /// 1 where `max_buckets` or `max_memory` is reached; of each node. An extension of the encoding.
    NoRoom,
}

impl Signal {
    /// The label that holds the signal's name, which distinguishes the alerts of rules that share a name.
    pub const LABEL: &str = "signal";

    /// All signals.
    pub const ALL: [Self; 21] = [
        Self::ErrorRate,
        Self::QueueFull,
        Self::CircuitTrips,
        Self::ResponseTime,
        Self::BatchFailures,
        Self::RedisLatency,
        Self::RedisUnavailable,
        Self::Breaches,
        Self::KeyDenials,
        Self::UsageSpike,
        Self::Degraded,
        Self::Leaderless,
        Self::DiskFailed,
        Self::DiskFull,
        Self::NodeDown,
        Self::Mode,
        Self::ProviderSlow,
        Self::QueueStuck,
        Self::DeadLetters,
        Self::WorkersAway,
        Self::NoRoom,
    ];

    /// Its name, as rules of the configuration name it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ErrorRate => "error_rate",
            Self::QueueFull => "queue_full",
            Self::CircuitTrips => "circuit_trips",
            Self::ResponseTime => "response_time",
            Self::BatchFailures => "batch_failures",
            Self::RedisLatency => "redis_latency",
            Self::RedisUnavailable => "redis_unavailable",
            Self::Breaches => "breaches",
            Self::KeyDenials => "key_denials",
            Self::UsageSpike => "usage_spike",
            Self::Degraded => "degraded",
            Self::Leaderless => "leaderless",
            Self::DiskFailed => "disk_failed",
            Self::DiskFull => "disk_full",
            Self::NodeDown => "node_down",
            Self::Mode => "mode",
            Self::ProviderSlow => "provider_slow",
            Self::QueueStuck => "queue_stuck",
            Self::DeadLetters => "dead_letters",
            Self::WorkersAway => "workers_away",
            Self::NoRoom => "no_room",
        }
    }

    /// The signal of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|signal| signal.name() == name)
    }

    /// The greatest value that it can show; `None` if there is none. A rule that fires at or above it would never fire.
    #[must_use]
    pub fn greatest(self) -> Option<f64> {
        match self {
            Self::ErrorRate | Self::QueueFull | Self::BatchFailures | Self::DiskFull => Some(100.0),
            // The last class of latencies has no upper bound, and counts as its lower one.
            Self::ResponseTime => Some(1_000.0),
            Self::UsageSpike => Some(super::spike::CEILING),
            Self::Degraded => Some(60.0),
            Self::DiskFailed | Self::NodeDown | Self::ProviderSlow | Self::WorkersAway | Self::NoRoom => Some(1.0),
            Self::Mode => Some(2.0),
            Self::CircuitTrips
            | Self::RedisLatency
            | Self::RedisUnavailable
            | Self::Breaches
            | Self::KeyDenials
            | Self::Leaderless
            | Self::QueueStuck
            | Self::DeadLetters => None,
        }
    }

    /// Unit of its values, as it stands behind a number.
    #[must_use]
    pub fn unit(self) -> &'static str {
        match self {
            Self::ErrorRate | Self::QueueFull | Self::BatchFailures | Self::DiskFull => " %",
            Self::CircuitTrips | Self::Breaches | Self::KeyDenials | Self::DeadLetters => " per minute",
            Self::ResponseTime | Self::RedisLatency => " ms",
            Self::Leaderless | Self::RedisUnavailable | Self::QueueStuck => " s",
            Self::Degraded => " s of the last minute",
            Self::UsageSpike => " standard deviations in excess",
            Self::DiskFailed | Self::NodeDown | Self::Mode | Self::ProviderSlow | Self::WorkersAway | Self::NoRoom => {
                ""
            }
        }
    }
}
