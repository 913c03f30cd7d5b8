//! Facts that the node has learned from check-ins with its peers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tollgate_peers::census::Census;
use tollgate_peers::messaging::wire::Feature;
use tollgate_raft::NodeId;

use super::Node;

/// Maximum wait for the members' revisions: several rounds of check-ins.
const SUPPORT_WAIT: Duration = Duration::from_secs(2);
const SUPPORT_POLL: Duration = Duration::from_millis(10);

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

    /// Returns the maximum time that a request currently waits for a shard without a reachable leader or quorum.
    pub fn deadline(&self) -> Duration {
        self.peers.timeouts().deadline()
    }

    /// Returns the maximum time that a request currently waits for a slow commit or a handover.
    pub fn commit_timeout(&self) -> Duration {
        self.peers.timeouts().commit_timeout()
    }

    /// Returns the timeout of an operation that takes `round_trips` between nodes, given its timeout on a `local` network.
    pub fn extend_timeout(&self, local: Duration, round_trips: u32) -> Duration {
        self.peers.timeouts().extend(local, round_trips)
    }

    /// Returns the Unix time in milliseconds on which a majority of nodes agrees, if there is one.
    pub fn agreed_wall_ms(&self) -> Option<i64> {
        let lead_ns = self.census.agreement().wall_lead_ns?;
        Some(self.environment().clock.mono_ns().saturating_add(lead_ns) / 1_000_000)
    }

    /// Returns whether all members are known to support `feature`, including those that are down.
    pub fn all_support(&self, feature: Feature) -> bool {
        self.census.all_support(feature)
    }

    /// Returns whether `feature` may be used, or `None` if [`Node::await_support`] would wait.
    pub fn presumed_support(&self, feature: Feature) -> Option<bool> {
        self.census.presumed_support(feature)
    }

    /// Waits up to two seconds for members that have not checked in, and then relies on their stored revisions. After a
    /// timeout, later calls do not wait until the members change.
    pub async fn await_support(&self, feature: Feature) -> bool {
        let deadline = Instant::now() + SUPPORT_WAIT;
        loop {
            match self.presumed_support(feature) {
                Some(is_supported) => return is_supported,
                None if Instant::now() >= deadline => self.census.stop_expecting_reports(),
                None => sleep(SUPPORT_POLL).await,
            }
        }
    }

    /// Returns whether `peer` is known to lack `feature`.
    pub fn peer_lacks(&self, peer: NodeId, feature: Feature) -> bool {
        self.census.lacks(peer, feature)
    }

    pub(crate) fn census(&self) -> &Census {
        &self.census
    }
}
