//! Blocks `local` limits when a quorum returns, until the other nodes have charged what they admitted without it.
//!
//! Until then the leader would admit their shares a second time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tollgate_limiter::{Planted, ShardId};
use tollgate_peers::census::Census;
use tollgate_peers::messaging::client::PeerError;
use tollgate_peers::messaging::wire::Request;

use crate::outage::degraded::DegradedMode;

/// Longest block after the quorum returns. It allows for an election. A peer that still owes then counts as cut off.
const MAX_BLOCK_TIME: Duration = Duration::from_secs(5);

/// Timeout of a query to a peer.
const QUERY_TIMEOUT: Duration = Duration::from_millis(200);

/// Interval at which a request checks whether its shard is still blocked.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The shards that this node has seen without a quorum, and whose charges may be outstanding.
pub struct ChargeBarrier {
    degraded: Arc<DegradedMode>,
    census: Arc<Census>,
    /// When each blocked shard was last seen without a quorum.
    blocked: Mutex<BTreeMap<ShardId, Instant>>,
    is_any_blocked: AtomicBool,
}

impl ChargeBarrier {
    /// Blocks all shards if the node stopped during an outage, which its journal shows.
    pub(crate) fn new(degraded: Arc<DegradedMode>, census: Arc<Census>) -> Self {
        let barrier = Self { degraded, census, blocked: Mutex::default(), is_any_blocked: AtomicBool::new(false) };
        barrier.block(&|_| barrier.degraded.local.owes());
        barrier.publish();
        barrier
    }

    /// Returns whether any shard is blocked.
    pub fn is_any_blocked(&self) -> bool {
        self.is_any_blocked.load(Ordering::Relaxed)
    }

    /// Returns whether a shard that has its quorum again is still blocked.
    pub fn is_waiting(&self) -> bool {
        self.is_any_blocked() && self.blocked.lock().keys().any(|shard| !self.is_quorum_absent(*shard))
    }

    /// Waits until a shard is unblocked. Returns false at the request deadline.
    pub(crate) async fn wait(&self, shard: ShardId) -> bool {
        let deadline = Instant::now() + self.degraded.shards.deadline();
        while self.blocked.lock().contains_key(&shard) {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Makes this node's outstanding charges visible to its peers.
    pub(crate) fn publish(&self) {
        let mut is_owed = vec![false; self.degraded.shards.inboxes.len()];
        for bucket in self.degraded.local.owed() {
            is_owed[self.degraded.shards.shard(bucket.key) as usize] = true;
        }
        self.census
            .set_owed_shards((0..).zip(is_owed).filter_map(|(shard, is_owed)| is_owed.then_some(shard)).collect());
    }

    /// Blocks the shards without a quorum, and unblocks those that no reachable peer owes a charge.
    pub(crate) async fn update(&self) {
        self.block(&|shard| self.is_quorum_absent(shard));
        if !self.is_waiting() {
            return;
        }

        let shards = &self.degraded.shards;
        if !shards.has_lease() {
            // The quorum is still forming, so the peers may not have checked in yet.
            return self.blocked.lock().values_mut().for_each(|since| *since = Instant::now());
        }
        let query =
            async |peer| match shards.peers.call::<Vec<ShardId>>(peer, &Request::OwedShards, QUERY_TIMEOUT).await {
                Err(PeerError::Call(_)) if shards.peers.is_alive(peer) => None,
                response => Some(response.unwrap_or_default()),
            };
        let responses = join_all(self.census.checked_peers().into_iter().map(query)).await;

        let mut blocked = self.blocked.lock();
        blocked.retain(|shard, since| {
            let may_be_owed = responses.iter().any(|owed| owed.as_ref().is_none_or(|owed| owed.contains(shard)));
            self.is_quorum_absent(*shard) || may_be_owed && since.elapsed() < MAX_BLOCK_TIME
        });
        self.is_any_blocked.store(!blocked.is_empty(), Ordering::Relaxed);
    }

    fn block(&self, should_block: &dyn Fn(ShardId) -> bool) {
        let shards = (0..).take(self.degraded.shards.inboxes.len());
        for shard in shards.filter(|shard| should_block(*shard) && !Planted::ChargesNotAwaited.is_made()) {
            self.blocked.lock().insert(shard, Instant::now());
            self.is_any_blocked.store(true, Ordering::Relaxed);
        }
    }

    fn is_quorum_absent(&self, shard: ShardId) -> bool {
        self.degraded.quorums.is_meta_absent() || self.degraded.quorums.is_shard_absent(shard)
    }
}
