//! An in-process transport.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;

use crate::{HelloRejection, Inbound, NodeId, PeerAddress, Received, Transport};

/// Maximum queued frames per node. Further frames are dropped, as on a real network.
const QUEUE_LIMIT: usize = 1024;
/// The maximum frame size, equal to the TCP default.
const MAX_FRAME_BYTES: usize = 16 << 20;

/// Connects nodes within one process. Clones share the network.
#[derive(Clone, Debug, Default)]
pub struct MemoryNetwork {
    nodes: Arc<Mutex<BTreeMap<NodeId, mpsc::Sender<Received>>>>,
}

impl MemoryNetwork {
    /// Creates an empty network.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a node. An existing node with the same ID is replaced, as after a restart.
    pub fn join(&self, node: NodeId) -> (MemoryTransport, Inbound) {
        let (sender, inbound) = mpsc::channel(QUEUE_LIMIT);
        self.nodes().insert(node, sender);
        (MemoryTransport { node, network: self.clone() }, inbound)
    }

    /// Disconnects a node. Frames sent to it are dropped until it rejoins.
    pub fn leave(&self, node: NodeId) {
        self.nodes().remove(&node);
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, mpsc::Sender<Received>>> {
        self.nodes.lock()
    }
}

/// A node's side of a [`MemoryNetwork`].
#[derive(Clone, Debug)]
pub struct MemoryTransport {
    node: NodeId,
    network: MemoryNetwork,
}

impl Transport for MemoryTransport {
    fn send(&self, to: NodeId, frame: Bytes) {
        if frame.len() > MAX_FRAME_BYTES {
            return;
        }
        if let Some(receiver) = self.network.nodes().get(&to) {
            // Drop the frame if the queue is full or the node has stopped.
            drop(receiver.try_send(Received { from: self.node, frame }));
        }
    }

    fn max_frame_bytes(&self) -> usize {
        MAX_FRAME_BYTES
    }
    /// Does nothing, because this network needs no addresses.
    fn connect(&self, _peer: NodeId, _peer_address: PeerAddress) {}

    /// Does nothing, because this network has no connections. See [`MemoryNetwork::leave`] to disconnect a node.
    fn reconnect(&self, _peer: NodeId) {}

    fn forget(&self, _peer: NodeId) {}

    fn rejection(&self, _peer: NodeId) -> Option<HelloRejection> {
        None
    }
}
