//! Settings of a leader.

use super::memory_cap::Budget;

/// Settings of a leader.
#[derive(Clone, Debug)]
pub struct LeaderOptions {
    /// How far ahead the horizon is set, in nanoseconds. Every bucket can lose this much refill in a failover.
    pub horizon_lead_ns: i64,
    /// Commit latency in nanoseconds, used to size per-bucket grants.
    pub commit_ns: i64,
    /// The node's caps on buckets and their memory.
    pub budget: Budget,
}
