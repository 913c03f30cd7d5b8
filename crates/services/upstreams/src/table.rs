//! The table of lanes that this node leads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tollgate_adaptive::BreakerState;
use tollgate_limiter::{Key, LimitName, Planted};
use tollgate_node::{Clock, Entropy, Node, NodeId};

use crate::lane::{Lane, LaneOptions};
use crate::lane_map::LaneMap;
use crate::request::LaneName;

/// A lane that wakes its queued requests through oneshot channels.
pub(crate) type OwnLane = Lane<oneshot::Sender<()>>;

/// A node's lanes, with their clock and random source.
pub(crate) struct LaneTable {
    pub(crate) node: Arc<Node>,
    pub(crate) options: Arc<LaneOptions>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    lanes: Mutex<LaneMap<OwnLane>>,
    /// Breaker trips of lanes that were evicted or have moved to other nodes.
    past_trips: AtomicU64,
}

/// Returns the node that serves a lane: its shard's leader, or this node if the quorum is lost. Returns `None` during
/// an election.
pub(crate) fn home_of(node: &Node, lane: &LaneName) -> Option<NodeId> {
    let key = key_of(lane);
    if node.lacks_quorum_for(key) { Some(node.number()) } else { node.leader_of(key) }
}

/// Returns the key that maps a lane to a shard. It omits the tenant, so that all node versions route identically.
pub(crate) fn key_of(lane: &LaneName) -> Key {
    let name = LimitName::new("lane").expect("a valid name");
    Key::of_bucket(&lane.prefix, &name, [Some(lane.plain_endpoint())])
}

impl LaneTable {
    pub(crate) fn new(
        node: Arc<Node>,
        (clock, entropy): (Arc<dyn Clock>, Arc<dyn Entropy>),
        options: LaneOptions,
    ) -> Self {
        Self {
            node,
            options: Arc::new(options),
            clock,
            entropy,
            lanes: Mutex::new(LaneMap::new()),
            past_trips: AtomicU64::new(0),
        }
    }

    /// Returns the current time on the monotonic clock.
    pub(crate) fn now(&self) -> Duration {
        Duration::from_nanos(self.clock.mono_ns().unsigned_abs())
    }

    /// Unix time in milliseconds.
    pub(crate) fn wall_ms(&self) -> i64 {
        self.clock.wall_ms()
    }

    /// Returns a random number from 0 to 1.
    pub(crate) fn chance(&self) -> f64 {
        self.entropy.chance()
    }

    /// Returns whether the lane exists on this node.
    pub(crate) fn has(&self, name: &LaneName) -> bool {
        self.lanes.lock().contains(name)
    }

    /// The names of this node's lanes.
    pub(crate) fn names(&self) -> Vec<LaneName> {
        self.lanes.lock().keys().cloned().collect()
    }

    /// Runs `act` on a lane's state, creating the lane if needed.
    pub(crate) fn with<T>(&self, name: &LaneName, act: impl FnOnce(&mut OwnLane, Duration) -> T) -> T {
        let now = self.now();
        let mut lanes = self.lanes.lock();
        let key = name.to_string();
        let written = self.node.guards().breaker(&key);
        let has_frozen_size = self.node.guards().are_sizes_frozen();
        if !lanes.contains(name) {
            let mut new = Lane::new(Arc::clone(&self.options), self.entropy.bits() as u64);
            new.last_used = now;
            let evicted = lanes.insert(name.clone(), new, |lane| (lane.is_busy(), lane.last_used));
            self.past_trips.fetch_add(evicted.map_or(0, |lane| lane.trips), Ordering::Relaxed);
        }

        let lane = lanes.get_mut(name).expect("the lane was just inserted");
        if !Planted::ProbesPerNode.is_made() {
            lane.follow(written, self.wall_ms(), now);
        }
        lane.has_frozen_size = has_frozen_size;
        lane.set_bounds(self.node.guards().size_bounds(&key));
        act(lane, now)
    }

    /// Wakes the requests whose turn has come and drops those that timed out. Returns whether any are still queued.
    pub(crate) fn give_turns(&self) -> bool {
        let now = self.now();
        let mut is_any_left = false;
        for lane in self.lanes.lock().values_mut().filter(|lane| !lane.queue.is_empty()) {
            drop(lane.queue.expired(now));
            while let Some((user, request)) = lane.queue.next(now) {
                if request.waiter.send(()).is_err() {
                    lane.queue.end_turn(&user);
                }
            }
            is_any_left |= !lane.queue.is_empty();
        }
        is_any_left
    }

    /// Expires unreported batches and drops lanes that moved to another node. Their queued requests must retry.
    /// Returns the lanes with overdue failures.
    pub(crate) fn look_after(&self) -> Vec<LaneName> {
        let (me, now) = (self.node.number(), self.now());
        let is_elsewhere = |lane: &LaneName| home_of(&self.node, lane).is_some_and(|home| home != me);
        let mut overdue = Vec::new();
        self.lanes.lock().retain(|name, lane| {
            lane.expire(now);
            let stays = !is_elsewhere(name);
            if !stays {
                self.past_trips.fetch_add(lane.trips, Ordering::Relaxed);
            } else if lane.has_overdue_failures(now) {
                overdue.push(name.clone());
            }
            stays
        });
        overdue
    }

    /// The length and capacity of the fullest queue.
    pub(crate) fn fullest_queue(&self) -> (u64, u64) {
        let longest = self.lanes.lock().values().map(|lane| lane.queue.len()).max();
        (longest.unwrap_or(0) as u64, self.options.max_queued as u64)
    }

    /// Returns the worst state and the total trip count of this node's circuit breakers.
    pub(crate) fn breakers(&self) -> (BreakerState, u64) {
        let lanes = self.lanes.lock();
        let worst = lanes.values().map(|lane| lane.breaker.state()).max_by_key(|state| *state as u8);
        let past = self.past_trips.load(Ordering::Relaxed);
        (worst.unwrap_or_default(), past + lanes.values().map(|lane| lane.trips).sum::<u64>())
    }
}
