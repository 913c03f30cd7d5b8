//! Cluster facilities for higher-level services: the mode, circuit breakers, signed tokens and peer messaging.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_adaptive::Mode;
use tollgate_limiter::Key;
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::guard::{BreakerRecord, Guard, GuardEntry};
use tollgate_metadata::size_overrides::SizeBounds;
use tollgate_metadata::state::Change;
use tollgate_peers::messaging::wire::PeerPart;
use tollgate_raft::NodeId;
use tollgate_raft::codec::encode;
use tollgate_router::token;

use super::Node;
use crate::node::dispatcher::PeerService;

/// Reads and changes the cluster mode, circuit breakers and size bounds.
#[derive(Clone, Copy)]
pub struct Guards<'a> {
    node: &'a Node,
}

impl Node {
    /// Returns the handle that reads and changes the cluster mode, circuit breakers and size bounds.
    pub fn guards(&self) -> Guards<'_> {
        Guards { node: self }
    }

    /// Returns a lock-free check of whether the metadata, which includes the guard, has changed since this call.
    pub fn watch_metadata(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let mut changes = self.meta.state().changes();
        changes.mark_unchanged();
        move || changes.has_changed().unwrap_or(false)
    }

    /// Encodes a value as a signed token for a client.
    pub fn sign(&self, value: &impl Serialize) -> String {
        token::sign(value, &self.signing_key)
    }

    /// Decodes a token. Returns `None` if this cluster did not sign it.
    pub fn verify<T: DeserializeOwned>(&self, token: &str) -> Option<T> {
        token::verify(token, &self.signing_key)
    }

    /// Derives a secret for `purpose`. All nodes derive the same value.
    pub fn derive_secret(&self, purpose: &str) -> [u8; 32] {
        blake3::derive_key(purpose, &self.identity.secret)
    }

    /// Returns the members that this node considers alive.
    pub fn alive_nodes(&self) -> BTreeSet<NodeId> {
        self.peers.alive(self.view.load().nodes.keys().copied())
    }

    /// Returns the leader of the key's shard, if known.
    pub fn leader_of(&self, key: Key) -> Option<NodeId> {
        self.router.leader_of(key)
    }

    /// Registers `service` to receive peer messages for `part`. Call once per part.
    pub fn serve_peers(&self, part: PeerPart, service: Arc<dyn PeerService>) {
        self.dispatcher.open_service(part, service);
    }

    /// Sends a message to the service `part` on another node. Delivery is at most once.
    pub fn notify_peer(&self, part: PeerPart, node: NodeId, message: &impl Serialize) {
        self.peers.send_to_service(part, node, encode(message).into());
    }
}

impl Guards<'_> {
    /// Returns this node's copy of the cluster mode and circuit breakers.
    pub fn state(self) -> Guard {
        self.node.meta.state().read(|state| state.guard().clone())
    }

    /// Returns this node's copy of the cluster mode.
    pub fn mode(self) -> Mode {
        self.node.meta.state().read(|state| state.guard().mode().status.mode)
    }

    /// Returns the committed state of a lane's circuit breaker, or `None` if it is closed.
    pub fn breaker(self, lane: &str) -> Option<BreakerRecord> {
        self.node.meta.state().read(|state| state.guard().breakers().get(lane).copied())
    }

    /// Returns whether adaptive batch sizing is frozen.
    pub fn are_sizes_frozen(self) -> bool {
        self.node.meta.state().read(|state| state.guard().are_sizes_frozen())
    }

    /// Returns the size bounds that an operator has set for a lane.
    pub fn size_bounds(self, lane: &str) -> Option<SizeBounds> {
        self.node.meta.state().read(|state| state.guard().size_bounds().get(lane).copied())
    }

    /// Sets or removes the size bounds of a lane.
    ///
    /// # Errors
    /// Returns [`ChangeError::Superseded`] if too many lanes have bounds. Also fails if the metadata group cannot commit.
    pub async fn set_size_bounds(self, lane: String, to: Option<SizeBounds>) -> Result<(), ChangeError> {
        self.node.guards().change(GuardEntry::Bounds { lane, to }).await
    }

    /// Commits a change to the mode or a circuit breaker.
    ///
    /// # Errors
    /// Fails on a conflicting change, or if the metadata group cannot commit.
    pub async fn change(self, entry: GuardEntry) -> Result<(), ChangeError> {
        self.node.changes.change(Change::Guard(entry)).await.map(drop)
    }
}
