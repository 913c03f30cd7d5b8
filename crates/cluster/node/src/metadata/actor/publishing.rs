//! Publishes the applied metadata to the node's components.
//!
//! New limits reach the locally led shards first and the router second. Only then does the node report their version to
//! the metadata leader.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tollgate_limiter::Planted;
use tollgate_metadata::view::View;
use tollgate_raft::NodeId;

use super::MetaActorState;
use crate::metadata::msg::MetaMsg;
use crate::node::supervisor_msg::SupervisorMsg;

/// Maximum wait for locally led shards to commit a limit change. The lease is not renewed meanwhile.
///
/// After a crash, a shard that committed the change enforces it immediately. Other shards refill at the old rate until
/// their leader sees the change.
const RESHAPE_DEADLINE: Duration = Duration::from_millis(500);

/// A node that has found no quorum after this many ticks trusts the region in its own replica.
const CATCH_UP_TICKS: u64 = 30;

impl MetaActorState {
    /// Publishes the applied state to the node's components.
    pub(super) fn applied(&mut self) {
        let view = self.group.state().read(|state| View::of(state));
        if **self.publisher.view.load() != view {
            self.publisher.view.store(Arc::new(view));
            drop(self.supervisor.cast(SupervisorMsg::PlacementChanged));
        }
        self.publish_locality();
        self.publish_catalog();
        self.publish_tokens();
        self.publish_limits();
    }

    pub(super) fn publish_locality(&self) {
        let view = self.publisher.view.load();
        let region_of = |node: NodeId| view.location(node).region.as_deref();

        // A process keeps the first region that it adopts. After a crash, the replica can lack a later registration
        // that makes this one a mistake, unless other members share it.
        let mut others = view.nodes.keys().filter(|node| **node != self.me);
        let is_shared = view.nodes.len() == 1 || others.any(|node| region_of(*node) == region_of(self.me));
        let is_current = self.group.has_recovered() && self.lease.is_valid(self.environment.clock.mono_ns());
        let may_adopt = is_shared || is_current || self.ticks >= CATCH_UP_TICKS;
        let own = view.region(region_of(self.me).unwrap_or_default()).filter(|_| may_adopt);
        self.publisher.locality.update(own, view.nodes.keys().map(|node| (*node, region_of(*node))));
    }

    /// Publishes the latest providers and routes.
    fn publish_catalog(&self) {
        let known = self.publisher.catalog.load().version();
        let newer = self.group.state().read(|state| {
            let catalog = state.catalog();
            (catalog.version() != known).then(|| Arc::new(catalog.clone()))
        });
        if let Some(newer) = newer {
            self.publisher.catalog.store(newer);
        }
    }

    /// Publishes the latest API tokens.
    fn publish_tokens(&self) {
        let known = self.publisher.tokens.load().revision();
        let newer = self.group.state().read(|state| {
            let tokens = state.tokens();
            (tokens.revision() != known).then(|| Arc::new(tokens.clone()))
        });
        if let Some(newer) = newer {
            self.publisher.tokens.store(newer);
        }
    }

    /// Publishes the latest limits: first to locally led shards, then to the router.
    fn publish_limits(&mut self) {
        let known = self.publisher.router.load().version();
        let (version, limits) = self.group.state().read(|state| {
            let limits = state.limits();
            (
                state.version(),
                (limits.version() != known).then(|| Arc::new(self.publisher.locality.bind(limits.clone()))),
            )
        });
        if self.is_publishing || version == self.enforced_version {
            return;
        }

        // Publish after reading the version, so that every token and invalidation that it covers is in effect.
        self.publish_tokens();
        self.publish_catalog();
        let Some(limits) = limits else {
            self.enforced_version = version;
            self.request_lease();
            return;
        };

        self.is_publishing = true;
        let (publisher, supervisor, myself) = (self.publisher.clone(), self.supervisor.clone(), self.myself.clone());
        tokio::spawn(async move {
            publisher.shards.send_replace(Arc::clone(&limits));
            let (done, reshaped) = oneshot::channel();
            drop(supervisor.cast(SupervisorMsg::Reshape(done)));

            // Failure is safe: a stopped supervisor leads no shards, and a shard that cannot commit stops deciding.
            drop(tokio::time::timeout(RESHAPE_DEADLINE, reshaped).await);
            publisher.router.store(limits);
            if !Planted::DenialsOutliveChange.is_made() {
                publisher.denials.clear();
            }
            publisher.changes.announce();

            drop(myself.cast(MetaMsg::Enforced(version)));
        });
    }

    pub(super) fn enforced(&mut self, version: u64) {
        debug_assert!(self.is_publishing, "limits took effect without being published");
        debug_assert!(
            version >= self.enforced_version,
            "the limits go back from version {} to {version}",
            self.enforced_version
        );
        self.is_publishing = false;
        self.enforced_version = version;
        self.publish_limits();
        self.request_lease();
    }
}
