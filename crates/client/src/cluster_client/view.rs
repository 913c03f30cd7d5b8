//! Tracks the client's view of the cluster and chooses a node for each request. Performs no I/O and reads no clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use reqwest::{StatusCode, Url};
use tokio::time::Instant;
use tollgate_api::ClusterAnswer;

use super::shard_map::ShardMap;
use super::shard_memory::{RequestKey, ShardMemory};
use crate::Error;
use crate::reply::Reply;

/// Regular refresh interval of the map. Leadership moves without notice, but a stale entry only costs an extra hop.
const MAX_AGE: Duration = Duration::from_secs(10);
/// Refresh interval while the map appears stale. Shorter than an election.
const SUSPECT_AGE: Duration = Duration::from_millis(500);
/// How long an unreachable node is avoided: about the duration of a restart.
const UNREACHABLE: Duration = Duration::from_secs(5);
/// How long a node is avoided after a timeout or a 503, unless `Retry-After` is longer.
const UNSERVED: Duration = Duration::from_secs(1);
/// Time after the loss of a node for which its shards may have no leader. An election takes 1 to 3 s.
const ELECTION: Duration = Duration::from_secs(4);

/// A client's routing state.
#[derive(Debug)]
pub(super) struct View {
    seeds: Vec<Arc<Url>>,
    map: ShardMap,
    /// False until a node has sent or denied its map. The seeds are then used in order, because their regions may differ.
    rotates: bool,
    memory: ShardMemory,
    /// Time of the last map refresh, if any.
    asked: Option<Instant>,
    /// True if the map appears stale.
    is_suspect: bool,
    /// Nodes to try last, each until the given time.
    avoided: BTreeMap<Arc<Url>, Instant>,
    /// Time since which each unreachable node is down; bounded by the addresses in recent maps.
    down: BTreeMap<Arc<Url>, Instant>,
    /// Round-robin counter.
    turn: usize,
}

impl View {
    /// Creates a view from at least one seed address.
    pub(super) fn new(seeds: Vec<Arc<Url>>) -> Self {
        let map = ShardMap::of_seeds(&seeds);
        let (memory, avoided) = (ShardMemory::default(), BTreeMap::new());
        Self {
            seeds,
            map,
            rotates: false,
            memory,
            asked: None,
            is_suspect: true,
            avoided,
            down: BTreeMap::new(),
            turn: 0,
        }
    }

    /// Orders the nodes for a call: the shard leader if known, then the others round-robin. Nodes that failed recently
    /// come last.
    pub(super) fn plan(&mut self, key: Option<RequestKey>, now: Instant) -> Vec<Arc<Url>> {
        let leader = key.and_then(|key| self.leader(key, now));
        self.turn = self.turn.wrapping_add(usize::from(self.rotates));
        let nodes = &self.map.nodes;
        let (before, after) = nodes.split_at(self.turn % nodes.len().max(1));
        let others = after.iter().chain(before).chain(&self.map.spare).filter(|node| Some(*node) != leader.as_ref());
        let mut plan: Vec<Arc<Url>> = leader.iter().chain(others).cloned().collect();
        plan.sort_by_key(|node| self.is_avoided(node, now));
        plan
    }

    /// Returns the leader of the request's cached shard. Marks the map as suspect if that leader is unknown or has
    /// failed.
    fn leader(&mut self, key: RequestKey, now: Instant) -> Option<Arc<Url>> {
        let shard = self.memory.shard(key)?;
        let leader = self.map.leaders.get(&shard).cloned();
        self.is_suspect |= leader.as_ref().is_none_or(|leader| self.is_avoided(leader, now));
        leader
    }

    /// Number of nodes that may lead a shard, including those that the map's source could not reach at the time.
    pub(super) fn known_nodes(&self) -> usize {
        (self.map.nodes.len() + self.map.silent).max(1)
    }

    /// True if a node went down so recently that its shards may have no leader yet.
    pub(super) fn is_electing(&self, now: Instant) -> bool {
        self.down.values().any(|since| now < *since + ELECTION)
    }

    fn is_avoided(&self, node: &Arc<Url>, now: Instant) -> bool {
        self.avoided.get(node).is_some_and(|until| now < *until)
    }

    /// Returns true once per due refresh. The caller must then fetch the map.
    pub(super) fn take_refresh(&mut self, now: Instant) -> bool {
        let pause = if self.is_suspect { SUSPECT_AGE } else { MAX_AGE };
        let is_due = self.asked.is_none_or(|asked| now.saturating_duration_since(asked) >= pause);
        if is_due {
            self.asked = Some(now);
        }
        is_due
    }

    /// Adopts a node's map, unless the node is not ready. A partitioned node's map would route all requests to itself.
    pub(super) fn learn_map(&mut self, answer: &ClusterAnswer, now: Instant) {
        self.asked = Some(now);
        self.is_suspect = !answer.ready;
        if answer.ready {
            self.map = ShardMap::new(answer, &self.seeds, self.map.region.take());
            self.rotates = true;
        }
        self.avoided.retain(|_, until| now < *until);
        let ShardMap { nodes, spare, .. } = &self.map;
        self.down.retain(|node, since| nodes.contains(node) || spare.contains(node) || now < *since + ELECTION);
    }

    /// Spreads requests over the seeds, for a client that may not read the map.
    pub(super) fn rotate_seeds(&mut self) {
        self.rotates = true;
    }

    /// Caches the request's shard.
    pub(super) fn learn_shard(&mut self, key: RequestKey, shard: u32) {
        self.memory.learn(key, shard);
    }

    /// Updates the routing state from the outcome of an attempt at `node`.
    pub(super) fn observe(&mut self, node: &Arc<Url>, outcome: &Result<Reply, Error>, now: Instant) {
        match outcome {
            // Honor `Retry-After`, within bounds.
            Ok(reply) if reply.status == StatusCode::SERVICE_UNAVAILABLE => {
                self.avoid(node, now + reply.retry_after.clamp(UNSERVED, UNREACHABLE));
            }
            Ok(_) => {
                self.avoided.remove(node);
                self.down.remove(node);
            }
            Err(Error::Connect { .. }) => {
                self.down.entry(Arc::clone(node)).or_insert(now);
                self.avoid(node, now + UNREACHABLE);
            }
            Err(Error::Deadline { .. }) => self.avoid(node, now + UNSERVED),
            // The node may have crashed or been replaced, so refresh the map soon.
            Err(Error::Interrupted { .. }) => self.is_suspect = true,
            Err(
                Error::InvalidUrl { .. }
                | Error::Setup { .. }
                | Error::InvalidName { .. }
                | Error::Refused(_)
                | Error::Garbled { .. }
                | Error::CannotBlock { .. },
            ) => {}
        }
    }

    fn avoid(&mut self, node: &Arc<Url>, until: Instant) {
        self.avoided.insert(Arc::clone(node), until);
        self.is_suspect = true;
    }
}

#[cfg(test)]
mod tests;
