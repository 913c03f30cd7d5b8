//! Leases that allow a node to enforce its copy of the limits.
//!
//! An acknowledged limit change must hold on every node, even a partitioned one. A node therefore enforces its limits
//! only under a lease (Gray and Cheriton, 1989), which the metadata leader grants only for the latest version. A change
//! completes when each node has confirmed it or lost its lease.
//!
//! A lease expires a fixed time after a quorum last confirmed the metadata leader, so clocks only need to run at about
//! the same rate. A partitioned leader cannot grant leases beyond that time. Its successor starts after that
//! confirmation, and waits for those leases to expire before it acknowledges a change.
//!
//! # Invariants
//!
//! - A node starts without a lease, and a renewal never shortens one.
//! - For a node that it has granted no lease, a leader assumes one that expires [`LEASE`] after its own leadership
//!   began.
//! - A leader counts every lease as [`DRIFT`] longer than it granted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use tollgate_limiter::Planted;
use tollgate_raft::{LeaderId, NodeId};

use crate::sync::{AtomicI64, Ordering};

/// Lease duration, and so the maximum time that a change waits for a partitioned node. It outlasts a metadata failover,
/// which therefore fails no requests.
pub const LEASE: Duration = Duration::from_millis(2_500);

/// Extra time that a change waits to allow for clock drift.
pub const DRIFT: Duration = Duration::from_millis(100);

const _: () = assert!(
    LEASE.as_nanos() + DRIFT.as_nanos() == tollgate_limiter::DEPOSED_SPENDS_NS as u128,
    "shards assume that a partitioned leader stops spending when its lease expires"
);

/// This node's lease.
pub struct Lease {
    /// Expiry on the node's monotonic clock, in nanoseconds.
    until_mono_ns: AtomicI64,
    wanted: Notify,
}

impl Default for Lease {
    fn default() -> Self {
        Self { until_mono_ns: AtomicI64::new(i64::MIN), wanted: Notify::new() }
    }
}

impl Lease {
    /// Returns whether the lease is valid at the monotonic time `mono_ns`.
    pub fn is_valid(&self, mono_ns: i64) -> bool {
        mono_ns < self.until_mono_ns.load(Ordering::Acquire)
    }

    /// Requests an immediate renewal, for example after a process pause.
    pub fn want(&self) {
        self.wanted.notify_one();
    }

    /// Waits until a renewal is requested.
    pub async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Extends the lease to `until_mono_ns`. Never shortens it.
    pub fn renew(&self, until_mono_ns: i64) {
        self.until_mono_ns.fetch_max(until_mono_ns, Ordering::AcqRel);
    }
}

/// The leases that this node has granted as metadata leader.
#[derive(Clone, Debug, Default)]
pub struct LeaseTable {
    /// The current leadership and when it was first seen. Earlier leaders' leases expire within [`LEASE`] of that time.
    since: Option<(LeaderId, Instant)>,
    leases: BTreeMap<NodeId, GrantedLease>,
}

#[derive(Clone, Copy, Debug)]
struct GrantedLease {
    /// The version of the limits that the node enforced.
    version: u64,
    until: Instant,
}

impl LeaseTable {
    /// Records the current leadership, and clears the table if it has changed.
    pub fn lead(&mut self, leadership: LeaderId, now: Instant) {
        if self.since.is_none_or(|(known, _)| known != leadership) {
            *self = Self { since: Some((leadership, now)), leases: BTreeMap::new() };
        }
    }

    /// Records a lease granted to a node that enforces `version`.
    pub fn grant(&mut self, node: NodeId, version: u64, until: Instant) {
        debug_assert!(self.since.is_some(), "a lease was given without a leadership");
        debug_assert!(
            self.leases.get(&node).is_none_or(|granted| granted.version <= version),
            "node {node} reverted to an older version of the limits"
        );
        let granted = self.leases.entry(node).or_insert(GrantedLease { version, until });
        *granted = GrantedLease { version, until: until.max(granted.until) };
    }

    /// Returns when the last lease for a version older than `version` expires. Returns `None` if all have expired, or
    /// if this node has never led.
    pub fn outdated_until(&self, nodes: &BTreeSet<NodeId>, version: u64, now: Instant) -> Option<Instant> {
        let holders = nodes.union(&self.leases.keys().copied().collect()).copied().collect::<BTreeSet<_>>();
        let is_outdated = |node: &NodeId| self.leases.get(node).is_none_or(|granted| granted.version < version);
        holders.into_iter().filter(is_outdated).filter_map(|node| self.expiry_of(node)).max().filter(|end| *end > now)
    }

    /// Returns the latest possible expiry of a node's lease from any leader, or `None` if this node has never led.
    pub fn expiry_of(&self, node: NodeId) -> Option<Instant> {
        let (_, since) = self.since?;
        if Planted::EarlierLeasesIgnored.is_made() && !self.leases.contains_key(&node) {
            return Some(since);
        }
        Some(self.leases.get(&node).map_or(since + LEASE, |granted| granted.until) + DRIFT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_raft::leadership;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_change_waits_for_every_node_that_may_enforce_an_older_version() {
        let start = Instant::now();
        let nodes = BTreeSet::from([1, 2, 3]);
        let mut granted = LeaseTable::default();
        granted.lead(leadership(1, 1), start);
        let later = start + 10 * SECOND;
        (1..=3).for_each(|node| granted.grant(node, 7, later + LEASE));
        assert_eq!(granted.outdated_until(&nodes, 7, later), None, "all enforce it");
        assert_eq!(granted.outdated_until(&nodes, 8, later), Some(later + LEASE + DRIFT));
        granted.grant(1, 8, later + LEASE + SECOND);
        granted.grant(2, 8, later + LEASE + SECOND);
        assert_eq!(
            granted.outdated_until(&nodes, 8, later),
            Some(later + LEASE + DRIFT),
            "node 3 has not confirmed it"
        );
        assert_eq!(granted.outdated_until(&nodes, 8, later + LEASE + DRIFT), None, "its lease has run out");
        granted.grant(3, 8, later + LEASE);
        assert_eq!(granted.outdated_until(&nodes, 8, later), None);
    }

    #[test]
    fn a_new_leader_waits_for_the_leases_of_its_predecessor() {
        let start = Instant::now();
        let nodes = BTreeSet::from([1, 2]);
        let mut granted = LeaseTable::default();
        granted.lead(leadership(1, 1), start);
        (1..=2).for_each(|node| granted.grant(node, 3, start + LEASE));
        granted.lead(leadership(2, 1), start + SECOND);
        granted.grant(1, 3, start + LEASE);
        assert_eq!(granted.outdated_until(&nodes, 3, start + SECOND), Some(start + SECOND + LEASE + DRIFT));
        granted.lead(leadership(2, 1), start + 2 * SECOND);
        assert_eq!(granted.outdated_until(&nodes, 3, start + SECOND), Some(start + SECOND + LEASE + DRIFT));
    }

    #[test]
    fn a_removed_node_is_awaited_until_its_lease_expires() {
        let start = Instant::now();
        let mut granted = LeaseTable::default();
        granted.lead(leadership(1, 1), start);
        granted.grant(9, 1, start + LEASE);
        assert_eq!(granted.outdated_until(&BTreeSet::new(), 2, start), Some(start + LEASE + DRIFT));
    }

    #[test]
    fn a_late_response_never_shortens_a_lease() {
        let lease = Lease::default();
        assert!(!lease.is_valid(0), "no lease was given");
        lease.renew(100);
        lease.renew(50);
        assert!(lease.is_valid(99) && !lease.is_valid(100));
    }
}
