//! Services for the parts above the cluster: the mode, circuit breakers, and messages to the same part of other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_adaptive::Mode;
use tollgate_limiter::Key;
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::guard::{BreakerRecord, Guard, GuardEntry};
use tollgate_metadata::state::Change;
use tollgate_peers::peers::wire::PeerPart;
use tollgate_raft::NodeId;
use tollgate_raft::codec::encode;
use tollgate_router::token;

use super::Node;
use crate::node::dispatcher::PeerService;

impl Node {
    /// The mode of the cluster and its circuit breakers, as far as this node knows.
    pub fn guard(&self) -> Guard {
        self.meta.state().read(|state| state.guard().clone())
    }

    /// The mode of the cluster, as far as this node knows.
    pub fn mode(&self) -> Mode {
        self.meta.state().read(|state| state.guard().mode().status.mode)
    }

    /// The circuit breaker of a lane as it is written down; `None` if it is closed.
    pub fn breaker(&self, lane: &str) -> Option<BreakerRecord> {
        self.meta.state().read(|state| state.guard().breakers().get(lane).copied())
    }

    /// True if no call changes the size of the next.
    pub fn are_sizes_frozen(&self) -> bool {
        self.meta.state().read(|state| state.guard().are_sizes_frozen())
    }

    /// Writes down a change of the mode or of a circuit breaker; returns when it is committed.
    ///
    /// # Errors
    /// Another change that came first, or a group that cannot commit.
    pub async fn change_guard(&self, entry: GuardEntry) -> Result<(), ChangeError> {
        self.changes.change(Change::Guard(entry)).await.map(drop)
    }

    /// The token of a value that the cluster gives to a client.
    pub fn sign(&self, value: &impl Serialize) -> String {
        token::sign(value, &self.identity.secret)
    }

    /// The value of a token; `None` when this cluster never gave it.
    pub fn verify<T: DeserializeOwned>(&self, token: &str) -> Option<T> {
        token::verify(token, &self.identity.secret)
    }

    /// A secret of the cluster's own for one purpose, the same on all nodes.
    pub fn derive_secret(&self, purpose: &str) -> [u8; 32] {
        blake3::derive_key(purpose, &self.identity.secret)
    }

    /// The nodes of the cluster that are alive, as far as this node has heard.
    pub fn alive_nodes(&self) -> BTreeSet<NodeId> {
        self.peers.alive(self.view.load().nodes.keys().copied())
    }

    /// The node that leads the shard of this key, as far as is known.
    pub fn leader_of(&self, key: Key) -> Option<NodeId> {
        self.router.leader_of(key)
    }

    /// Has `service` hear what the same part of other nodes says. Told once.
    pub fn serve_peers(&self, part: PeerPart, service: Arc<dyn PeerService>) {
        self.dispatcher.open_service(part, service);
    }

    /// Tells the same part of another node something. It may be lost, and comes at most once.
    pub fn tell_peer(&self, part: PeerPart, node: NodeId, message: &impl Serialize) {
        self.peers.tell_part(part, node, encode(message).into());
    }
}
