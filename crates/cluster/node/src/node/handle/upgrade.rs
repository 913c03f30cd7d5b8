//! Raises the cluster version once every member runs this release.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{join, join_all};
use tokio::time::{Instant, sleep, timeout};
use tollgate_metadata::audit::Author;
use tollgate_metadata::state::Change;
use tollgate_metadata::version::{CLUSTER_VERSION, MemberReport, Obstacle, TooOld, check_members};
use tollgate_peers::census::fetch_version;
use tollgate_raft::NodeId;

use super::Node;
use crate::node::author::acting_for;

/// The delay between two checks of the members.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a caller waits for the rise once nothing prevents it. It covers an election of the metadata leader.
const RISE_DEADLINE: Duration = Duration::from_secs(5);

impl Node {
    /// Returns the cluster version in this node's copy of the metadata.
    pub fn cluster_version(&self) -> u32 {
        self.meta.state().read(|state| state.cluster_version())
    }

    /// Returns whether the cluster has this release's version, so that no node can be rolled back.
    pub fn is_finalized(&self) -> bool {
        // The version never falls, so requests need not lock the metadata after the rise.
        if !self.was_finalized.load(Ordering::Relaxed) && self.meta.state().read(|state| state.is_finalized()) {
            self.was_finalized.store(true, Ordering::Relaxed);
        }
        self.was_finalized.load(Ordering::Relaxed)
    }

    /// Waits a few seconds for the version to rise. Returns `false` if it already has.
    ///
    /// # Errors
    /// Fails as soon as a member is seen to prevent the rise, or at the deadline.
    pub async fn await_finalization(&self) -> Result<bool, Obstacle> {
        let (deadline, was_pending) = (Instant::now() + RISE_DEADLINE, !self.is_finalized());
        while !self.is_finalized() {
            self.check_members().await?;
            if Instant::now() >= deadline {
                return Err(Obstacle::Uncommitted);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(was_pending)
    }

    /// Waits until the members that can run beside this node have no quorum. The node should then exit.
    pub async fn outnumbered(&self) -> TooOld {
        self.census.outnumbered().await
    }

    /// Runs until the version has risen and the configured limits have its defaults, or the node has stopped.
    pub(super) async fn finalize_when_possible(weak: Weak<Self>) {
        while let Some(node) = weak.upgrade() {
            if node.is_finalized() && node.reapply_provisional_file().await {
                return;
            }
            node.try_finalize().await;
            drop(node);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Raises the version if this node leads the metadata group and nothing prevents it.
    pub(super) async fn try_finalize(&self) {
        let Some(leadership) = self.meta.leadership() else { return };
        let is_current = timeout(RISE_DEADLINE, self.meta.caught_up(leadership)).await.is_ok();
        if !is_current || self.is_finalized() || self.check_members().await.is_err() {
            return;
        }

        let author = Author { name: format!("node {}", self.me), address: None, token: None };
        match acting_for(author, self.changes.change(Change::RaiseVersion(CLUSTER_VERSION))).await {
            Ok(_) => {
                tracing::info!(version = CLUSTER_VERSION, "raised the cluster version; no node can be rolled back")
            }
            Err(error) => tracing::warn!(%error, "failed to raise the cluster version; retrying"),
        }
    }

    /// Asks every member now. One that has just stopped may be in the middle of a rollback, so no earlier report counts.
    async fn check_members(&self) -> Result<(), Obstacle> {
        let members = self.meta.state().read(|state| Vec::from_iter(state.nodes().keys().copied()));
        let reports = join_all(members.iter().map(|member| self.report_of(*member))).await;
        check_members(&members.into_iter().zip(reports).collect())
    }

    async fn report_of(&self, member: NodeId) -> Option<MemberReport> {
        let version = async {
            if member == self.me {
                Ok(self.census.supported_version())
            } else {
                fetch_version(&self.peers, member).await
            }
        };
        let (version, disk_fault) = join(version, self.probe_disk_of(member)).await;
        Some(MemberReport { version: version.ok()?, disk_fault: disk_fault? })
    }
}
