//! Request, response and error types of adaptive batching.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_adaptive::{BreakerState, Mode, Reason};

/// A lane: the calls to one upstream, all of one kind of work.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct LaneName {
    /// Namespace of the requests.
    pub prefix: String,
    /// Endpoint of the requests.
    pub endpoint: String,
}

impl std::fmt::Display for LaneName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // An endpoint has no colon.
        write!(f, "{}:{}", self.prefix, self.endpoint)
    }
}

/// A request for units for many items. As many items are granted as fit.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct BatchRequest {
    /// The lane that the items are for.
    pub lane: LaneName,
    /// Labels of each item, which limits match and count by.
    pub labels: Vec<(String, String)>,
    /// Cost of each item, in requests.
    pub costs: ItemCosts,
    /// Cost of each item in other units.
    pub unit_costs: Vec<(String, u64)>,
    /// The key of each item. Items of one key are granted in their order; without keys, all are.
    pub keys: Vec<String>,
    /// Longest time to wait for units.
    pub patience: Duration,
    /// Number of times that units are asked for, at least 1.
    pub attempts: u32,
    /// 1, the highest, to 5; `None` for a request that names none.
    pub priority: Option<u8>,
    /// Sizes of calls are multiples of it, at least 1.
    pub tile: u32,
}

/// Costs of items in requests.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum ItemCosts {
    /// So many items, of the same cost.
    Same(usize, u64),
    /// One for each item.
    Each(Vec<u64>),
}

impl ItemCosts {
    /// Number of items.
    pub fn items(&self) -> usize {
        match self {
            Self::Same(items, _) => *items,
            Self::Each(costs) => costs.len(),
        }
    }

    /// Cost of the item at this place.
    pub fn of(&self, place: usize) -> u64 {
        match self {
            Self::Same(_, cost) => *cost,
            Self::Each(costs) => costs.get(place).copied().unwrap_or(0),
        }
    }
}

/// The answer to a [`BatchRequest`].
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct BatchGrant {
    /// Indexes of the granted items, in ascending order.
    pub granted: Vec<usize>,
    /// Identity of the granted batch, for reports; `None` if nothing is granted.
    pub id: Option<String>,
    /// Advised number of items of one call.
    pub size: u32,
    /// The reason for the advised size.
    pub size_reason: Option<Reason>,
    /// Advised number of concurrent calls across all callers.
    pub calls_at_once: u32,
    /// Why not all are granted.
    pub hold: Option<Hold>,
    /// When to retry the remaining items. `None` if none remain or waiting does not help.
    pub retry_after: Option<Duration>,
    /// Requests that wait in the lane.
    pub queued: u64,
    /// Whether it was decided without a quorum. Not sent between nodes: the node that forwards a request derives it.
    #[serde(skip)]
    pub is_degraded: bool,
}

/// Why items of a batch are not granted.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Hold {
    /// The limits have no units left for them.
    Limited,
    /// An item costs more than a limit ever holds.
    NeverFits,
    /// Earlier requests of the same user are queued.
    Queued,
    /// The circuit breaker of the lane is open.
    BreakerOpen,
    /// The mode of the cluster admits no request of this priority.
    Mode,
    /// The user is temporarily blocked after too many denials.
    Penalty,
}

/// Why a batch was not decided.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum BatchError {
    /// The lane's queue is full.
    #[error("the queue of this endpoint is full: {queued} requests are waiting")]
    QueueFull {
        /// Requests that wait.
        queued: u64,
        /// When to ask again.
        retry_after: Duration,
    },
    /// The lane has no leader, or the leader did not respond.
    #[error("the leader for this endpoint is unavailable; it may be starting, failing over or shutting down")]
    Unavailable,
}

/// Outcome of one call with items of a batch.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct CallReport {
    /// Items that were done.
    pub succeeded: u32,
    /// Items that failed.
    pub failed: u32,
    /// Items that the upstream refused for a limit of its own, as with a 429.
    pub throttled: u32,
    /// Latency of the call.
    pub latency: Duration,
    /// Pause that the upstream asked for.
    pub retry_after: Duration,
    /// Whether the client is bound to certain prefixes or labels. Such reports affect the lane, but not the cluster's
    /// mode.
    pub is_bound: bool,
}

impl CallReport {
    /// Items of the call.
    pub fn items(&self) -> u32 {
        self.succeeded.saturating_add(self.failed).saturating_add(self.throttled)
    }

    /// Returns whether items failed and none succeeded. Throttling is not a failure.
    pub fn has_failed(&self) -> bool {
        self.failed > 0 && self.succeeded == 0
    }
}

/// Why a report was rejected.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum ReportError {
    /// No such batch was granted.
    #[error("no such batch")]
    Unknown,
    /// All items of the batch have been reported.
    #[error("the batch has already been reported")]
    Reported,
    /// More items are reported than the batch has left.
    #[error("the batch has only {left} items left to report")]
    TooMany {
        /// Items without an outcome.
        left: u32,
    },
    /// It came too late.
    #[error("the batch has expired: it was granted more than ten minutes ago")]
    Expired,
    /// The lane has no leader, or the leader did not respond.
    #[error("the leader for this endpoint is unavailable; it may be starting, failing over or shutting down")]
    Unavailable,
}

/// State of a lane.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct LaneStatus {
    /// Advised number of items of one call.
    pub size: u32,
    /// The reason for the advised size.
    pub size_reason: Option<Reason>,
    /// Advised number of concurrent calls across all callers.
    pub calls_at_once: u32,
    /// State of the circuit breaker.
    pub breaker: BreakerState,
    /// Times that it has opened on the node that decides for the lane.
    pub trips: u64,
    /// Requests that wait.
    pub queued: u64,
    /// Requests that may wait.
    pub queue_limit: u64,
    /// Mode of the cluster.
    pub mode: Mode,
    /// Batches by how much of them was granted.
    pub batches: BatchCounts,
    /// Calls that were reported, and those that failed.
    pub calls: u64,
    /// See `calls`.
    pub failed_calls: u64,
    /// Batches of which no outcome was reported in time.
    pub unreported: u64,
}

/// Batches by how much of them was granted.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct BatchCounts {
    /// All of it.
    pub successful: u64,
    /// Some of it.
    pub partial: u64,
    /// Nothing of it.
    pub failed: u64,
}
