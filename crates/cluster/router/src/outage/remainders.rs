//! Finds how many units a bucket has left while its shard has no quorum, from every replica that this node can reach.
//!
//! With more nodes than replicas, a node has no replica of most shards. Its own replica may also be behind another's.
//!
//! Even the least remainder can include the units of the last commit. A follower learns of a commit after its leader,
//! and up to 20 ms later still in a busy group, so it can lose contact in between. A replica also saves the commit
//! position lazily, so one that crashes within 120 ms of a commit can restart without having applied it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::{Instant, timeout};
use tollgate_limiter::{BucketId, Matched, Planted, ShardId};
use tollgate_peers::groups::{OpenGroup, OpenGroups};
use tollgate_peers::messaging::wire::Request;
use tollgate_peers::remainder::RemainderQuery;
use tollgate_peers::span::duration;
use tollgate_raft::NodeId;

use crate::denial_cache::DenialCache;
use crate::leaders::shard_client::ShardClient;
use crate::verdict::AcquireError;

/// Maximum number of queries in flight. They share the calls to a peer with Raft, whose elections they must not delay.
const MAX_QUERIES: usize = 128;

/// The timeout of a query on a local network. A replica responds from memory.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);

/// How long the requests for one bucket share a round of queries, so that a flood causes few of them.
const SHARED_FOR: Duration = Duration::from_millis(100);

/// Maximum number of buckets whose last reports are kept. The table is emptied when it is full.
const MAX_REMEMBERED: usize = 4_096;

/// What the replicas on other nodes have reported.
#[derive(Clone, Copy, Default)]
struct Reports {
    least: Option<u64>,
    /// A reachable replica has not responded.
    is_incomplete: bool,
}

/// The queries for one bucket.
#[derive(Clone)]
struct Round {
    started_at: Instant,
    reports: Arc<OnceCell<Reports>>,
}

/// Reads the remaining units of buckets without their leaders.
pub struct Remainders {
    shards: Arc<ShardClient>,
    /// Replicas hosted on this node.
    open: OpenGroups,
    denials: Arc<DenialCache>,
    queries: Semaphore,
    rounds: Mutex<BTreeMap<BucketId, Round>>,
}

impl Remainders {
    pub fn new(shards: Arc<ShardClient>, open: OpenGroups, denials: Arc<DenialCache>) -> Self {
        Self { shards, open, denials, queries: Semaphore::new(MAX_QUERIES), rounds: Mutex::default() }
    }

    /// Returns the least remainder that a replica reports. Without one, it returns what the leader or a replica reported
    /// earlier, or `None` if nothing is known.
    ///
    /// # Errors
    /// Fails if no replica has reported, although a reachable one might have. Its bucket must not count as full.
    pub async fn find(&self, matched: &Matched) -> Result<Option<u64>, AcquireError> {
        let (shard, clock) = (self.shards.shard(matched.bucket.key), &*self.shards.environment.clock);
        let query = RemainderQuery::new(shard, matched);
        let replicas: Vec<_> = self.reachable_replicas(shard).collect();
        let reports = if replicas.is_empty() {
            Reports::default()
        } else {
            *self.current_round(matched.bucket).get_or_init(|| self.query_all(replicas, query)).await
        };

        let own = query.read(self.open.load().values().filter_map(OpenGroup::shard), clock);
        match reports.least.into_iter().chain(own).min() {
            None if reports.is_incomplete => Err(AcquireError::Overdue),
            None => {
                let cached = self.denials.known_remaining(matched.bucket, clock.mono_ns());
                Ok(cached.into_iter().chain(self.last_report(matched)).min())
            }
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
            is_reachable && !Planted::ReplicasNotQueried.is_made()
        })
    }

    /// Returns the reports of the bucket's recent round, or starts a new one.
    fn current_round(&self, bucket: BucketId) -> Arc<OnceCell<Reports>> {
        let (mut rounds, now) = (self.rounds.lock(), Instant::now());
        if let Some(round) = rounds.get(&bucket).filter(|round| now < round.started_at + SHARED_FOR) {
            return Arc::clone(&round.reports);
        }
        if rounds.len() >= MAX_REMEMBERED {
            rounds.clear();
        }
        let reports = Arc::default();
        rounds.insert(bucket, Round { started_at: now, reports: Arc::clone(&reports) });
        reports
    }

    /// Returns the remainder of the bucket's last round, unless the bucket may be full again.
    fn last_report(&self, matched: &Matched) -> Option<u64> {
        let round = self.rounds.lock().get(&matched.bucket)?.clone();
        let is_recent = round.started_at.elapsed() < duration(matched.limit.algorithm.window_ns());
        round.reports.get().filter(|_| is_recent)?.least
    }

    async fn query_all(&self, replicas: Vec<NodeId>, query: RemainderQuery) -> Reports {
        let responses = join_all(replicas.into_iter().map(|node| self.query(node, query))).await;
        Reports { least: responses.iter().flatten().flatten().copied().min(), is_incomplete: responses.contains(&None) }
    }

    /// Returns a node's response, or `None` if there is none in time.
    async fn query(&self, node: NodeId, query: RemainderQuery) -> Option<Option<u64>> {
        let peers = &self.shards.peers;
        let _permit = timeout(peers.timeouts().commit_timeout(), self.queries.acquire()).await.ok()?;
        peers.call(node, &Request::Remainder(query), QUERY_TIMEOUT).await.ok()
    }
}
