//! Request, response and error types of adaptive batching.

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_adaptive::{BreakerState, Mode, Reason};
use tollgate_limiter::Limit;
use tollgate_node::Label;

/// Identifies a lane: the calls of one kind to one upstream.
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
    /// The labels shared by all items, used to match limits and select buckets.
    pub labels: Vec<(String, String)>,
    /// Cost of each item, in requests.
    pub costs: ItemCosts,
    /// Cost of each item in other units.
    pub unit_costs: Vec<(String, u64)>,
    /// The ordering key of each item. Items that share a key are granted in order. If empty, all items are ordered.
    pub keys: Vec<String>,
    /// Maximum wait for units.
    pub max_wait: Duration,
    /// Maximum attempts to acquire units, at least 1.
    pub attempts: u32,
    /// The priority, from 1 (highest) to 5, or `None` if unspecified.
    pub priority: Option<u8>,
    /// The advised call size is a multiple of this value. At least 1.
    pub tile: u32,
    /// The inline limits.
    pub inline: Vec<Limit>,
}

/// Returns the key for fair queuing and penalties: the `user` label, or else all labels.
pub(crate) fn user_of<'a>(labels: &'a [Label<'_>]) -> Cow<'a, str> {
    if let Some((_, user)) = labels.iter().find(|(name, _)| name == "user") {
        return Cow::Borrowed(user);
    }
    let mut sorted: Vec<_> = labels.iter().collect();
    sorted.sort_unstable();
    sorted.into_iter().flat_map(|(name, value)| [&**name, "=", &**value, "\n"]).collect()
}

/// Costs of items in requests.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum ItemCosts {
    /// The number of items, and the cost that they all have.
    Same(usize, u64),
    /// The cost of each item.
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

    /// Returns the cost of the item at this index.
    pub fn of(&self, place: usize) -> u64 {
        match self {
            Self::Same(_, cost) => *cost,
            Self::Each(costs) => costs.get(place).copied().unwrap_or(0),
        }
    }
}

/// The response to a [`BatchRequest`].
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct BatchGrant {
    /// Indexes of the granted items, in ascending order.
    pub granted: Vec<usize>,
    /// The batch ID to use in reports, or `None` if no items were granted.
    pub id: Option<String>,
    /// Advised number of items per call.
    pub size: u32,
    /// The reason for the advised size.
    pub size_reason: Option<Reason>,
    /// Advised number of concurrent calls across all callers.
    pub calls_at_once: u32,
    /// Why some items were not granted.
    pub hold: Option<Hold>,
    /// When to retry the remaining items. `None` if none remain or waiting does not help.
    pub retry_after: Option<Duration>,
    /// Number of requests queued in the lane.
    pub queued: u64,
    /// Whether it was decided without a quorum. Not sent between nodes: the node that forwards a request derives it.
    #[serde(skip)]
    pub is_degraded: bool,
}

/// Why items of a batch are not granted.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Hold {
    /// A limit has too few units left.
    Limited,
    /// An item's cost exceeds a limit's capacity.
    NeverFits,
    /// Earlier requests of the same user are queued.
    Queued,
    /// The circuit breaker of the lane is open.
    BreakerOpen,
    /// The cluster's mode rejects requests of this priority.
    Mode,
    /// The user is temporarily blocked after too many denials.
    Penalty,
}

/// Why a batch request failed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum BatchError {
    /// The lane's queue is full.
    #[error("the queue of this endpoint is full: {queued} requests are waiting")]
    QueueFull {
        /// Number of queued requests.
        queued: u64,
        /// The delay before retrying.
        retry_after: Duration,
    },
    /// The lane has no leader, or the leader did not respond.
    #[error("the leader for this endpoint is unavailable; it may be starting, failing over or shutting down")]
    Unavailable,
}

/// The outcome of one upstream call for a granted batch.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct CallReport {
    /// Number of items that succeeded.
    pub succeeded: u32,
    /// Number of items that failed.
    pub failed: u32,
    /// Number of items that the upstream rate limited, for example with a 429.
    pub throttled: u32,
    /// Latency of the call.
    pub latency: Duration,
    /// The retry delay that the upstream requested.
    pub retry_after: Duration,
    /// Whether the client is bound to certain prefixes or labels. Such reports affect the lane, but not the cluster's
    /// mode.
    pub is_bound: bool,
    /// Whether the call retried part of a failed call to isolate a bad item.
    pub is_isolating: bool,
}

impl CallReport {
    /// Returns the number of items in the call.
    pub fn items(&self) -> u32 {
        self.succeeded.saturating_add(self.failed).saturating_add(self.throttled)
    }

    /// Returns whether the report only ends a batch whose outcome the caller does not know.
    pub fn is_release(&self) -> bool {
        self.is_isolating && self.succeeded == 0 && self.failed == 0
    }

    /// Returns whether items failed and none succeeded. Throttling is not a failure.
    pub fn has_failed(&self) -> bool {
        self.failed > 0 && self.succeeded == 0
    }

    /// Returns whether the call is evidence for the cluster's mode.
    pub(crate) fn affects_mode(&self) -> bool {
        !self.is_bound && !self.is_isolating
    }
}

/// The response to a [`CallReport`].
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct ReportAdvice {
    /// Advised number of items in the next call.
    pub size: u32,
    /// Whether the call does not count as a failure of the upstream, because its size may explain that.
    pub is_deferred: bool,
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
        /// Number of unreported items.
        left: u32,
    },
    /// The batch expired before the report arrived.
    #[error("the batch has expired: it was granted more than ten minutes ago")]
    Expired,
    /// The lane has no leader, or the leader did not respond.
    #[error("the leader for this endpoint is unavailable; it may be starting, failing over or shutting down")]
    Unavailable,
}

/// State of a lane.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct LaneStatus {
    /// Advised number of items per call.
    pub size: u32,
    /// The reason for the advised size.
    pub size_reason: Option<Reason>,
    /// Advised number of concurrent calls across all callers.
    pub calls_at_once: u32,
    /// State of the circuit breaker.
    pub breaker: BreakerState,
    /// Number of times the breaker has opened on the lane's current leader.
    pub trips: u64,
    /// Number of queued requests.
    pub queued: u64,
    /// Maximum number of queued requests.
    pub queue_limit: u64,
    /// Mode of the cluster.
    pub mode: Mode,
    /// Counts of batches by outcome.
    pub batches: BatchCounts,
    /// Number of reported calls.
    pub calls: u64,
    /// Number of reported calls that failed.
    pub failed_calls: u64,
    /// Number of batches that were not fully reported in time.
    pub unreported: u64,
}

/// Counts of batch requests by outcome.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct BatchCounts {
    /// Batches whose items were all granted, and none reported as unsuccessful.
    pub successful: u64,
    /// Batches with some items denied or unsuccessful.
    pub partial: u64,
    /// Batches with all items denied or unsuccessful.
    pub failed: u64,
}
