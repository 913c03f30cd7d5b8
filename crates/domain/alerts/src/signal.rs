//! The signals that alert rules evaluate.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Identifies an alert's subject, such as a node, shard or limit. Empty for cluster-wide alerts.
pub type Labels = BTreeMap<String, String>;

/// The label that holds a node's ID.
pub(crate) const NODE_LABEL: &str = "node";

/// Current values of all signals.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Readings {
    /// Values by signal and labels. `None` is unknown, and absent labels mean 0. An absent signal was not measured.
    pub values: BTreeMap<Signal, Values>,
    /// Signals with incomplete data, whose values are lower bounds.
    pub partial: BTreeSet<Signal>,
    /// [`Signal::CircuitTrips`] by prefix and endpoint, if known. A breaker that is still open counts as at least 1.
    pub trips: Option<Values>,
}

impl Readings {
    /// Marks a signal as unknown for those of `nodes` that have no value, so that their alerts keep their state.
    pub fn mark_missing(&mut self, signal: Signal, nodes: impl Iterator<Item = u64>) {
        let values = self.values.entry(signal).or_default();
        for node in nodes {
            values.entry(Labels::from([(NODE_LABEL.to_owned(), node.to_string())])).or_insert(None);
        }
    }

    /// Sets a boolean signal for each node.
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
    /// Percentage of requests that got no decision.
    ErrorRate,
    /// Utilization of the fullest queue, in percent.
    QueueFull,
    /// Circuit breaker trips per minute.
    CircuitTrips,
    /// The 99th percentile of decision latency, in milliseconds.
    ResponseTime,
    /// Percentage of reported batch items that failed. Throttled items are excluded.
    BatchFailures,
    /// The highest Redis latency on any node, in milliseconds.
    RedisLatency,
    /// Seconds for which Redis has been unreachable, per node.
    RedisUnavailable,
    /// Denials per minute, per limit.
    Breaches,
    /// Denials per minute, per limit and key. Covers only the keys with the most denials.
    KeyDenials,
    /// Deviation of the request rate from its history, per endpoint and per key. See [`Spike`](super::Spike).
    UsageSpike,
    /// Seconds of the last minute with requests that lacked a quorum, on the worst node.
    Degraded,
    /// Seconds without a leader, per shard.
    Leaderless,
    /// 1 if disk writes fail, per node.
    DiskFailed,
    /// Percentage of disk space used, per node.
    DiskFull,
    /// 1 if no sample has arrived for five seconds, per node.
    NodeDown,
    /// The mode of the cluster: 0 normal, 1 reduced, 2 emergency.
    Mode,
    /// 1 if an LLM is much slower than usual, per provider and model.
    ProviderSlow,
    /// Seconds for which messages have waited while none ran, per queue.
    QueueStuck,
    /// Permanently failed messages per minute, per queue.
    DeadLetters,
    /// 1 if messages are waiting and no worker is alive, per queue.
    WorkersAway,
    /// 1 if `max_buckets`, `max_memory` or `inline_limits` is reached, per node.
    NoRoom,
    /// Percentage of a budget that is spent, per bucket, without the reservations of calls in flight.
    BudgetUsed,
    /// 1 if messages wait for a provider's account, key or configuration, per queue.
    QueuePaused,
    /// Forward auth and rate limit service requests per minute that were not authorized.
    ProxyRejected,
    /// Hours since the latest full backup began. It has no value until there is one.
    BackupAge,
    /// Rejected commands of authorized Redis clients per minute, per command, reason and client.
    CommandRejected,
    /// 1 from a call that fails because of a provider's key or account until one succeeds, per provider and cause.
    ProviderAccount,
    /// The units that a call needed which a budget has denied, until the bucket admits a call or could, per bucket.
    BudgetExhausted,
}

impl Signal {
    /// The label that holds the signal's name, which distinguishes the alerts of rules that share a name.
    pub const LABEL: &str = "signal";

    /// All signals.
    pub const ALL: [Self; 28] = [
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
        Self::BudgetUsed,
        Self::QueuePaused,
        Self::ProxyRejected,
        Self::BackupAge,
        Self::CommandRejected,
        Self::ProviderAccount,
        Self::BudgetExhausted,
    ];

    /// Returns the signal's name in the configuration.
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
            Self::BudgetUsed => "budget_used",
            Self::QueuePaused => "queue_paused",
            Self::ProxyRejected => "proxy_rejected",
            Self::BackupAge => "backup_age",
            Self::CommandRejected => "command_rejected",
            Self::ProviderAccount => "provider_account",
            Self::BudgetExhausted => "budget_exhausted",
        }
    }

    /// Looks up a signal by name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|signal| signal.name() == name)
    }

    /// Returns the maximum value, or `None` if the signal is unbounded. A threshold at or above it never fires.
    #[must_use]
    pub fn greatest(self) -> Option<f64> {
        match self {
            Self::ErrorRate | Self::QueueFull | Self::BatchFailures | Self::DiskFull | Self::BudgetUsed => Some(100.0),
            // The last histogram bucket is unbounded, so it reports its lower bound.
            Self::ResponseTime => Some(1_000.0),
            Self::UsageSpike => Some(super::spike::CEILING),
            Self::Degraded => Some(60.0),
            Self::DiskFailed
            | Self::NodeDown
            | Self::ProviderSlow
            | Self::WorkersAway
            | Self::NoRoom
            | Self::QueuePaused
            | Self::ProviderAccount => Some(1.0),
            Self::Mode => Some(2.0),
            Self::CircuitTrips
            | Self::RedisLatency
            | Self::RedisUnavailable
            | Self::Breaches
            | Self::KeyDenials
            | Self::Leaderless
            | Self::QueueStuck
            | Self::DeadLetters
            | Self::ProxyRejected
            | Self::BackupAge
            | Self::CommandRejected
            | Self::BudgetExhausted => None,
        }
    }

    /// Returns the unit suffix for displaying a value.
    #[must_use]
    pub fn unit(self) -> &'static str {
        match self {
            Self::ErrorRate | Self::QueueFull | Self::BatchFailures | Self::DiskFull | Self::BudgetUsed => " %",
            Self::CircuitTrips
            | Self::Breaches
            | Self::KeyDenials
            | Self::DeadLetters
            | Self::ProxyRejected
            | Self::CommandRejected => " per minute",
            Self::ResponseTime | Self::RedisLatency => " ms",
            Self::Leaderless | Self::RedisUnavailable | Self::QueueStuck => " s",
            Self::BackupAge => " h",
            Self::Degraded => " s of the last minute",
            Self::UsageSpike => " standard deviations in excess",
            Self::DiskFailed
            | Self::NodeDown
            | Self::Mode
            | Self::ProviderSlow
            | Self::WorkersAway
            | Self::NoRoom
            | Self::QueuePaused
            | Self::ProviderAccount
            | Self::BudgetExhausted => "",
        }
    }
}
