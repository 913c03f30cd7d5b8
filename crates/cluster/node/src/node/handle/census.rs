//! Facts that the node has learned from check-ins with its peers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tollgate_raft::NodeId;

use super::Node;

/// Attempts to measure a peer at a join. They outlast the handshake with a distant one.
const MEASURE_ATTEMPTS: usize = 4;

impl Node {
    /// Measures the round trips of a node that has just joined, so that its first requests get the right deadline.
    pub(super) async fn measure_round_trips(&self) {
        let measure = |peer| async move {
            for _ in 0..MEASURE_ATTEMPTS {
                if self.peers.measure(peer).await {
                    break;
                }
            }
        };
        let members: Vec<_> = self.view.load().nodes.keys().copied().collect();
        join_all(members.into_iter().map(measure)).await;
    }

    /// Returns the measured round trip to each peer: the shortest of the last minute in which it responded.
    pub fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        self.peers.timeouts().measured()
    }

    /// Returns the maximum time that a request currently waits for a shard without a reachable quorum.
    pub fn deadline(&self) -> Duration {
        self.peers.timeouts().deadline()
    }

    /// Returns the maximum time that a request currently waits for a slow commit.
    pub fn commit_timeout(&self) -> Duration {
        self.peers.timeouts().commit_timeout()
    }

    /// Returns the timeout of an operation that takes `round_trips` between nodes, given its timeout on a `local` network.
    pub fn extend_timeout(&self, local: Duration, round_trips: u32) -> Duration {
        self.peers.timeouts().extend(local, round_trips)
    }

    /// Returns the Unix time in milliseconds on which a majority of nodes agrees, if there is one.
    pub fn agreed_wall_ms(&self) -> Option<i64> {
        let lead_ns = self.census.wall_lead_ns()?;
        Some(self.environment().clock.mono_ns().saturating_add(lead_ns) / 1_000_000)
    }

    /// Returns what this node's clock lacks of the majority's, or 0 if they differ by at most five seconds. The ledger
    /// adds it to the time of an entry.
    pub fn clock_error_ms(&self) -> i64 {
        const MAX_SKEW_MS: i64 = 5_000;
        let error_ms = self.agreed_wall_ms().map(|agreed_ms| agreed_ms - self.wall_ms());
        error_ms.filter(|error_ms| error_ms.abs() > MAX_SKEW_MS).unwrap_or(0)
    }
}
