//! Requests this node's metadata lease and, on the metadata leader, grants leases.
//!
//! # Invariants
//!
//! - Only a member that enforces the latest version gets a lease.
//! - A lease runs from the leader's last quorum confirmation, and never from one before a suspend.
//! - The holder counts the lease from when it sent its request, so a delayed response cannot extend it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_limiter::Planted;
use tollgate_metadata::view::View;
use tollgate_peers::lease::LEASE;
use tollgate_peers::messaging::wire::{LeaseGrant, Request};
use tollgate_peers::span::nanos;
use tollgate_raft::NodeId;

use super::MetaActorState;
use crate::metadata::msg::MetaMsg;

/// Age at which a lease is renewed.
const RENEW_AFTER: Duration = Duration::from_millis(400);

/// Timeout of a lease request.
const LEASE_DEADLINE: Duration = Duration::from_millis(300);

impl MetaActorState {
    pub(super) fn renew_lease(&mut self) {
        if let Some(leadership) = self.group.leadership() {
            self.granted.table().lead(leadership, Instant::now());
        }

        // A lease runs from the leader's last confirmation, which can be two round trips old.
        let renew_after = RENEW_AFTER.saturating_sub(self.peers.timeouts().round_trip() * 2);
        if self.renewed.is_none_or(|renewed| renewed.elapsed() > renew_after) {
            self.request_lease();
        }
    }

    /// Reports the enforced version to the metadata leader and requests a lease.
    pub(super) fn request_lease(&mut self) {
        if self.is_requesting_lease {
            return;
        }

        let requested_mono_ns = self.environment.clock.mono_ns();

        // A replica blocked on a full disk misses leader changes, but its limits may still be current.
        let leader = if self.group.is_write_blocked() { self.routes.meta_leader() } else { self.group.leader() };
        match leader {
            None => {}
            Some(leader) if leader == self.me => {
                if let Some(grant) = self.grant_lease(self.me, self.enforced_version) {
                    self.renewed = Some(Instant::now());
                    self.lease.renew(requested_mono_ns.saturating_add(grant.lifetime_ns));
                }
            }
            Some(leader) => {
                self.is_requesting_lease = true;
                self.renewed = Some(Instant::now());
                let (peers, lease, myself) = (Arc::clone(&self.peers), Arc::clone(&self.lease), self.myself.clone());
                let request = Request::Lease { version: self.enforced_version };
                tokio::spawn(async move {
                    let grant = peers.call::<Option<LeaseGrant>>(leader, &request, LEASE_DEADLINE).await;
                    if let Ok(Some(grant)) = grant {
                        lease.renew(requested_mono_ns.saturating_add(grant.lifetime_ns));
                    }

                    drop(myself.cast(MetaMsg::LeaseRequestEnded));
                });
            }
        }
    }

    /// Returns whether a removed node may still hold a lease. It stays in the metadata group until the lease expires,
    /// so that a later leader also waits for it.
    pub(super) fn may_removed_node_decide(&self, view: &View) -> bool {
        let (granted, now) = (self.granted.table(), Instant::now());
        let mut removed = self.group.members().into_iter().filter(|node| !view.nodes.contains_key(node));
        removed.any(|node| granted.expiry_of(node).is_none_or(|end| end > now)) && !Planted::LeavesWithLease.is_made()
    }

    /// Grants a lease to a node that enforces the latest limits. The lease runs from the last quorum confirmation. A
    /// removed node gets none, because it stops receiving changes.
    pub(super) fn grant_lease(&mut self, node: NodeId, version: u64) -> Option<LeaseGrant> {
        let awake_since = self.suspends.awake_since(Instant::now(), self.environment.clock.mono_ns());
        let (leadership, confirmed) = (self.group.leadership()?, self.group.confirmed_at()?);
        if confirmed < awake_since && !Planted::StaleLeaseAfterSuspend.is_made() {
            return None;
        }

        let now = Instant::now();
        let confirmed = if Planted::LeaseWithoutQuorum.is_made() { now } else { confirmed };
        let until = confirmed + LEASE;
        let is_due = self.group.state().read(|state| state.nodes().contains_key(&node) && version >= state.version());

        // A node with stale limits must not decide.
        if !is_due || until <= now {
            return None;
        }

        let mut granted = self.granted.table();
        granted.lead(leadership, now);
        granted.grant(node, version, until);
        drop(granted);
        self.granted.changed.send_replace(());
        Some(LeaseGrant { lifetime_ns: nanos(until.saturating_duration_since(now)) })
    }
}
