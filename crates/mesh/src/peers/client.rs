//! The other nodes: calls and notices to them, typed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use tollgate_raft::codec::{decode, encode};
use tollgate_raft::{CallFailure, NodeId, RaftCall};
use tollgate_transport::{CallError, Calls, CallsOptions, Handler, HelloRefusal, Inbound, PeerAddress, Transport};

use crate::peers::wire::{Notice, Request};

/// A node that has said nothing for so long is taken for dead. Nodes tell each other of themselves four times a second.
const ALIVE: Duration = Duration::from_millis(1_000);

/// Why a call has no answer.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("cannot decode the answer: {0}")]
    Garbled(String),
}

/// The way to all other nodes.
pub struct Peers {
    me: NodeId,
    /// Tells this incarnation of the node from all others.
    incarnation: u64,
    transport: Arc<dyn Transport>,
    calls: Calls,
}

impl Peers {
    /// Begins to take what other nodes say, in `handler`.
    pub fn start(
        me: NodeId,
        incarnation: u64,
        transport: Arc<dyn Transport>,
        inbound: Inbound,
        handler: impl Handler,
    ) -> Self {
        let calls = Calls::start(Arc::clone(&transport), inbound, incarnation, CallsOptions::default(), handler);
        Self { me, incarnation, transport, calls }
    }

    /// This node's number.
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// Tells this incarnation of the node from all others.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Says where a node is, and which data it has, once that is known.
    pub fn connect(&self, peer: NodeId, address: PeerAddress) {
        if peer != self.me {
            self.transport.connect(tollgate_transport::NodeId(peer), address);
        }
    }

    /// Nothing comes from a node over the connections that there are: makes the one to it anew.
    pub fn reconnect(&self, peer: NodeId) {
        self.transport.reconnect(tollgate_transport::NodeId(peer));
    }

    /// Takes no more part with a node.
    pub fn forget(&self, peer: NodeId) {
        self.transport.forget(tollgate_transport::NodeId(peer));
    }

    /// Why a node does not talk to this one, if it said so.
    pub fn refusal(&self, peer: NodeId) -> Option<HelloRefusal> {
        self.transport.refusal(tollgate_transport::NodeId(peer))
    }

    /// Asks a node and waits for its answer.
    pub async fn call<A: DeserializeOwned>(
        &self,
        to: NodeId,
        request: &Request,
        deadline: Duration,
    ) -> Result<A, PeerError> {
        let request = Bytes::from(encode(request));
        let answer = self.calls.call(tollgate_transport::NodeId(to), request, deadline).await?;
        decode(&answer).map_err(|error| PeerError::Garbled(error.to_string()))
    }

    /// Tells a node something. It may be lost.
    pub fn tell(&self, to: NodeId, notice: &Notice) {
        debug_assert_ne!(to, self.me, "a node tells itself nothing over the network");
        if let Err(error) = self.calls.tell(tollgate_transport::NodeId(to), Bytes::from(encode(notice))) {
            tracing::error!(to, %error, "a notice was not sent");
        }
    }

    /// True if the node has said something lately; this one always has.
    pub fn is_alive(&self, peer: NodeId) -> bool {
        let heard = || self.calls.last_heard(tollgate_transport::NodeId(peer));
        peer == self.me || heard().is_some_and(|at| at + ALIVE > Instant::now())
    }

    /// Of these nodes, the ones that are alive.
    pub fn alive(&self, nodes: impl IntoIterator<Item = NodeId>) -> BTreeSet<NodeId> {
        nodes.into_iter().filter(|node| self.is_alive(*node)).collect()
    }
}

impl tollgate_raft::Calls for Peers {
    fn call(&self, to: NodeId, call: RaftCall, deadline: Duration) -> BoxFuture<'_, Result<Vec<u8>, CallFailure>> {
        let request = Bytes::from(encode(&Request::Raft(call)));
        let answer = self.calls.call(tollgate_transport::NodeId(to), request, deadline);
        async move {
            match answer.await {
                Ok(answer) => Ok(answer.to_vec()),
                Err(CallError::RequestTooLarge { .. }) => Err(CallFailure::TooLarge),
                Err(error) => Err(CallFailure::NoAnswer(error.to_string())),
            }
        }
        .boxed()
    }
}
