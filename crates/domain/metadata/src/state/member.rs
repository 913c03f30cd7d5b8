//! What the metadata records of a node.

use serde::{Deserialize, Serialize};

/// A node of the cluster.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Member {
    /// The address for connections from other nodes.
    pub peer: String,
    /// The address of its HTTP API; `None` until the node announces it.
    pub http: Option<String>,
    /// Unique id of its data directory; `None` until the node announces it.
    pub instance: Option<u128>,
    /// Whether the node is serving, draining or leaving.
    pub duty: Duty,
}

/// A node's role in hosting and leading shards.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Duty {
    /// The node hosts shards and may lead them.
    #[default]
    Serving,
    /// An operator has drained the node: it hosts shards but should lead none.
    Draining,
    /// The node is removed from the cluster once its shards have moved.
    Leaving,
}
