//! Cluster and Raft metrics, from this node's point of view.

use std::time::Duration;

use metrics::{Counter, Gauge, Histogram};
use tollgate_alerts::sample::Disk;
use tollgate_node::{ClusterStatus, Event, NodeId};

use super::registry::MetricRegistry;
use crate::names;

/// The metrics of the cluster.
pub(super) struct ClusterMetrics {
    commits: Counter,
    commit_seconds: Histogram,
    store_write_seconds: Histogram,
    forwarded: Counter,
    denials_recalled: Counter,
    takeovers: Counter,
    shard_moves: Counter,
    late: Counter,
    restarts: Counter,
    failed: Counter,
    snapshots: Counter,
    snapshot_bytes: Gauge,
    leaderless: Gauge,
    term: Gauge,
    leads: Gauge,
    nodes: Gauge,
    nodes_alive: Gauge,
    round_trip: Gauge,
    deadline: Gauge,
    disk_fill: Gauge,
}

impl ClusterMetrics {
    pub(super) fn new(make: &MetricRegistry) -> Self {
        Self {
            commits: make.counter(&names::COMMITS),
            commit_seconds: make.histogram(&names::COMMIT_SECONDS),
            store_write_seconds: make.histogram(&names::STORE_WRITE_SECONDS),
            forwarded: make.counter(&names::FORWARDED),
            denials_recalled: make.counter(&names::DENIAL_CACHE_HITS),
            takeovers: make.counter(&names::TAKEOVERS),
            shard_moves: make.counter(&names::SHARD_MOVES),
            late: make.counter(&names::CLOCKS_LATE),
            restarts: make.counter(&names::ACTOR_RESTARTS),
            failed: make.counter(&names::GROUPS_FAILED),
            snapshots: make.counter(&names::SNAPSHOTS),
            snapshot_bytes: make.gauge(&names::SNAPSHOT_BYTES),
            leaderless: make.gauge(&names::SHARDS_LEADERLESS),
            term: make.gauge(&names::RAFT_TERM),
            leads: make.gauge(&names::RAFT_LEADER),
            nodes: make.gauge(&names::NODES),
            nodes_alive: make.gauge(&names::NODES_ALIVE),
            round_trip: make.gauge(&names::ROUND_TRIP),
            deadline: make.gauge(&names::DEADLINE),
            disk_fill: make.gauge(&names::DISK_FILL),
        }
    }

    /// Records an event.
    pub(super) fn on(&self, event: Event) {
        match event {
            Event::Committed { took_ns, .. } => {
                self.commits.increment(1);
                self.commit_seconds.record(took_ns.max(0) as f64 / 1e9);
            }
            Event::Stored { took_ns, .. } => self.store_write_seconds.record(took_ns.max(0) as f64 / 1e9),
            Event::Forwarded { .. } => self.forwarded.increment(1),
            Event::DenialRecalled { .. } => self.denials_recalled.increment(1),
            Event::TookOver { .. } => self.takeovers.increment(1),
            Event::ShardMoved { .. } => self.shard_moves.increment(1),
            Event::ClockLate { .. } => self.late.increment(1),
            Event::ActorRestarted { .. } => self.restarts.increment(1),
            Event::GroupFailed { .. } => self.failed.increment(1),
            Event::SnapshotSaved { bytes, .. } => {
                self.snapshots.increment(1);
                self.snapshot_bytes.set(bytes as f64);
            }
            Event::Deciding { .. }
            | Event::Proposed { .. }
            | Event::Voting { .. }
            | Event::Voted { .. }
            | Event::HandingOver { .. }
            | Event::HandedOver { .. }
            | Event::ShardSealed { .. }
            | Event::Degraded { .. }
            | Event::AlertSubjectsSkipped { .. }
            | Event::Alerting
            | Event::Alerted
            | Event::Claimed { .. }
            | Event::Delivering { .. }
            | Event::Delivered { .. } => {}
        }
    }

    /// Updates the cluster gauges from the viewpoint of node `me`.
    pub(super) fn show(&self, me: NodeId, status: &ClusterStatus) {
        let leaderless = status.shards.iter().filter(|shard| shard.leader.is_none()).count();
        self.leaderless.set(leaderless as f64);
        self.term.set(status.term as f64);
        self.leads.set(f64::from(u8::from(status.leader == Some(me))));
        self.nodes.set(status.nodes.len() as f64);
        self.nodes_alive.set(status.nodes.iter().filter(|node| node.alive).count() as f64);
    }

    /// Updates the gauges of the round trip and the deadline.
    pub(super) fn show_timeouts(&self, round_trip: Option<Duration>, deadline: Duration) {
        self.round_trip.set(round_trip.unwrap_or_default().as_secs_f64());
        self.deadline.set(deadline.as_secs_f64());
    }

    /// Updates the disk usage gauge.
    pub(super) fn show_disk(&self, disk: &Disk) {
        self.disk_fill.set(disk.fill.unwrap_or(0.0));
    }
}
