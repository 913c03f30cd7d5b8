//! Finds how many units a bucket has left while its shard has no quorum, from every replica that this node can reach.
//!
//! With more nodes than replicas, a node has no replica of most shards. Its own replica may also be behind another's.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tollgate_limiter::{Matched, Planted, ShardId};
use tollgate_peers::census::Census;
use tollgate_peers::groups::{OpenGroup, OpenGroups};
use tollgate_peers::messaging::wire::{Feature, Request};
use tollgate_peers::remainder::RemainderQuery;
use tollgate_raft::NodeId;

use crate::denial_cache::DenialCache;
use crate::leaders::shard_client::ShardClient;
use crate::verdict::AcquireError;

/// Maximum number of queries in flight. They share the calls to a peer with Raft, whose elections they must not delay.
const MAX_QUERIES: usize = 128;

/// The timeout of a query on a local network. A replica responds from memory.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);

/// Reads the remaining units of buckets without their leaders.
pub struct Remainders {
    shards: Arc<ShardClient>,
    census: Arc<Census>,
    /// Replicas hosted on this node.
    open: OpenGroups,
    denials: Arc<DenialCache>,
    queries: Semaphore,
}

impl Remainders {
    pub fn new(shards: Arc<ShardClient>, census: Arc<Census>, open: OpenGroups, denials: Arc<DenialCache>) -> Self {
        Self { shards, census, open, denials, queries: Semaphore::new(MAX_QUERIES) }
    }

    /// Returns the least remainder that a replica reports, or else that of the leader's last response. Returns `None` if
    /// there is neither.
    ///
    /// # Errors
    /// Fails if no replica has reported, although a reachable one might have. Its bucket must not count as full.
    pub async fn find(&self, matched: &Matched) -> Result<Option<u64>, AcquireError> {
        let (shard, clock) = (self.shards.shard(matched.bucket.key), &*self.shards.environment.clock);
        let query = RemainderQuery::new(shard, matched);
        let responses = join_all(self.reachable_replicas(shard).map(|node| self.query(node, query))).await;

        let own = query.read(self.open.load().values().filter_map(OpenGroup::shard), clock);
        match responses.iter().flatten().flatten().copied().chain(own).min() {
            None if responses.contains(&None) => Err(AcquireError::Overdue),
            None => Ok(self.denials.known_remaining(matched.bucket, clock.mono_ns())),
            least => Ok(least),
        }
    }

    /// Returns whether this node has a replica of the shard's group.
    pub fn is_hosted(&self, shard: ShardId) -> bool {
        self.shards.routes.route(shard).group.is_some_and(|group| self.open.load().contains_key(&group))
    }

    fn reachable_replicas(&self, shard: ShardId) -> impl Iterator<Item = NodeId> {
        let ShardClient { me, peers, routes, quorums, .. } = &*self.shards;
        quorums.replicas_of(shard).into_iter().filter(move |node| {
            let is_reachable = node != me && peers.is_alive(*node) && !routes.cannot_receive_from(*node, *me);
            is_reachable && !self.census.lacks(*node, Feature::Pauses) && !Planted::ReplicasNotQueried.is_made()
        })
    }

    /// Returns a node's response, or `None` if there is none in time.
    async fn query(&self, node: NodeId, query: RemainderQuery) -> Option<Option<u64>> {
        let peers = &self.shards.peers;
        let _permit = timeout(peers.timeouts().commit_timeout(), self.queries.acquire()).await.ok()?;
        peers.call(node, &Request::Remainder(query), QUERY_TIMEOUT).await.ok()
    }
}
