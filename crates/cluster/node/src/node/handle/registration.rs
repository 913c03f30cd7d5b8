//! Updates a member's HTTP address and location after it has started, so that a change needs no quorum at startup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use tokio::time::sleep;
use tollgate_limiter::ShardId;
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::home_shards::MAX_REGIONS;
use tollgate_metadata::location::Location;
use tollgate_metadata::state::{Change, Duty};
use tollgate_peers::groups::group_of;
use tollgate_raft::NodeId;

use super::Node;

/// Delay between attempts to update the registration.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Node {
    /// Retries until the cluster has this node's HTTP address.
    pub(super) async fn announce_http(weak: Weak<Self>, http: String) {
        while let Some(node) = weak.upgrade()
            && let Err(error) = node.update_http(&http).await
        {
            tracing::warn!(%error, "failed to announce the new HTTP address; retrying");
            drop(node);
            sleep(RETRY_DELAY).await;
        }
    }

    /// Keeps the committed location equal to the configured one. A change from the previous process may still commit late.
    pub(super) async fn maintain_location(weak: Weak<Self>) {
        let Some(mut changes) = weak.upgrade().map(|node| node.meta.state().changes()) else { return };
        let mut reported = None;
        while let Some(node) = weak.upgrade() {
            let warning = node.region_doubt().or_else(|| node.similar_region());
            if let Some(warning) = warning.as_ref().filter(|_| warning != reported) {
                tracing::warn!("{warning}");
            }
            reported = warning;

            match node.update_location().await {
                Ok(()) => {}
                Err(ChangeError::Superseded) => {
                    tracing::error!("cluster.region is rejected: the cluster has used {MAX_REGIONS} region names");
                    return;
                }
                Err(error) => tracing::warn!(%error, "failed to announce this node's location; retrying"),
            }

            let is_pending = node.is_location_pending();
            drop(node);
            if is_pending {
                sleep(RETRY_DELAY).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns this node's configured region and zone.
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Returns the shards of a region's buckets; empty until a node has registered there.
    pub fn home_shards(&self, region: &str) -> Vec<ShardId> {
        self.view.load().home_shards(region).to_vec()
    }

    /// Returns the voters of each group that this node leads, by group ID.
    pub fn led_voters(&self) -> BTreeMap<u32, BTreeSet<NodeId>> {
        let open = self.open.load();
        let groups = open.values().filter_map(|group| group.leadership().map(|_| (group.id().0, group.voters())));
        groups.chain(self.meta.leadership().map(|_| (self.meta.id().0, self.meta.voters()))).collect()
    }

    pub(super) async fn update_http(&self, http: &str) -> Result<(), ChangeError> {
        // A leaving node could be removed first, and its introduction would then add it again.
        let member = self.meta.state().read(|state| state.nodes().get(&self.me).cloned());
        let outdated = member.filter(|member| member.duty != Duty::Leaving && member.http.as_deref() != Some(http));
        let Some(member) = outdated else { return Ok(()) };
        let (node, instance) = (self.me, self.own.instance);
        self.changes
            .change(Change::Introduce { node, peer: member.peer, http: http.to_owned(), instance })
            .await
            .map(drop)
    }

    /// Commits the configured location if it has changed and the cluster is ready for it.
    pub(super) async fn update_location(&self) -> Result<(), ChangeError> {
        if !self.is_location_pending() || !self.are_groups_founded() {
            return Ok(());
        }

        // Only current metadata shows whether the region is a mistake.
        if self.checks_region && !self.has_lease() || self.region_doubt().is_some() {
            return Ok(());
        }
        let (node, instance, location) = (self.me, self.own.instance, self.location.clone());
        self.changes.change(Change::Locate { node, instance, location }).await?;
        tracing::info!(node, location = %self.location, "registered location");
        Ok(())
    }

    pub(super) fn is_location_pending(&self) -> bool {
        self.meta
            .state()
            .read(|state| state.nodes().contains_key(&self.me) && *state.topology().location(self.me) != self.location)
    }

    /// Returns whether every hosted group exists. Locations reassign groups, and a founder that restarts does not open a
    /// reassigned group unless it has data.
    fn are_groups_founded(&self) -> bool {
        let has_data = |group| self.environment.storage.log_bounds(group_of(group)).is_some();
        self.open.load().keys().all(|group| has_data(*group) || self.routes().group_leader(*group).is_some())
    }
}
