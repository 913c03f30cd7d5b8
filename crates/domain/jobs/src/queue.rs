//! Queue settings, state and counters.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The highest priority.
pub const HIGHEST_PRIORITY: u8 = 1;
/// The lowest priority.
pub const LOWEST_PRIORITY: u8 = 5;

/// Settings of a queue.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct QueueSettings {
    /// Route of the calls; empty where `providers` are named.
    pub route: String,
    /// Ids of the providers that are called, in their order, where there is no route.
    pub providers: Vec<String>,
    /// Model of messages that name none; empty if they must.
    pub model: String,
    /// Priority of batches that name none, from [`HIGHEST_PRIORITY`] to [`LOWEST_PRIORITY`].
    pub priority: u8,
    /// Maximum attempts per message, at least 1.
    pub attempts: u32,
    /// The action to take when a limit denies a message.
    pub on_limit: OnLimit,
    /// Shares of tenants; 1 for one that is not named.
    pub weights: BTreeMap<String, u32>,
    /// Maximum unfinished messages and tokens per tenant.
    pub quota: Quota,
    /// Milliseconds for which payloads and results are kept after the end of their batch.
    pub keep_results_ms: i64,
    /// Milliseconds for which the counts of a batch are kept after its end.
    pub keep_counts_ms: i64,
    /// Number of workers.
    pub workers: Workers,
    /// Free-form client metadata.
    pub metadata: String,
}

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            route: String::new(),
            providers: Vec::new(),
            model: String::new(),
            priority: 3,
            attempts: 4,
            on_limit: OnLimit::Wait,
            weights: BTreeMap::new(),
            quota: Quota::default(),
            keep_results_ms: 7 * DAY_MS,
            keep_counts_ms: 30 * DAY_MS,
            workers: Workers::PerNode(1),
            metadata: String::new(),
        }
    }
}

/// The action to take when a limit denies a message.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum OnLimit {
    /// The message waits for capacity without consuming an attempt.
    Wait,
    /// The message fails.
    Fail,
}

/// A tenant's maximum unfinished work in a queue. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Quota {
    /// Messages that have not ended.
    pub messages: Option<u64>,
    /// Their estimated tokens.
    pub tokens: Option<u64>,
}

/// Number of a queue's workers.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Workers {
    /// So many on each node.
    PerNode(u32),
    /// So many in the cluster.
    InCluster(u32),
}

/// Whether a queue takes and runs messages.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum QueuePhase {
    /// It takes messages and runs them.
    Running,
    /// It takes messages, which wait.
    Paused,
    /// It takes no messages, and runs those that it has.
    Draining,
}

/// A queue.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Queue {
    /// Settings, as they were put last.
    pub settings: QueueSettings,
    /// Whether it takes and runs messages.
    pub phase: QueuePhase,
    /// When it was made, in Unix milliseconds.
    pub created_unix_ms: i64,
}

/// Number of messages in a queue.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct QueueLoad {
    /// Messages that wait for a worker, for their time or for another message.
    pub waiting: u64,
    /// Messages that workers have.
    pub leased: u64,
    /// Messages that failed, and may be run again.
    pub dead: u64,
    /// Batches that have not ended, also those that are still being uploaded.
    pub open_batches: u64,
    /// Virtual time of the queue: how far its tenants have been served.
    pub(crate) served_until: u64,
}
