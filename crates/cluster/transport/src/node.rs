//! Identifiers for nodes, clusters and data directories.

use std::fmt;

/// A node's number in its cluster. A replacement node may reuse the number with a different [`Instance`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// Identifies a cluster. Nodes reject connections from other clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", self.0)
    }
}

/// A random ID generated when a data directory is created. It distinguishes a restarted node from one that lost its
/// data or uses another node's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instance(pub u128);

impl fmt::Display for Instance {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", self.0)
    }
}

/// The identity and address that a node presents to its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The node's number.
    pub node: NodeId,
    /// The ID of the node's data directory.
    pub instance: Instance,
    /// A random ID for this process, used to detect a second process running on a copy of the data.
    pub incarnation: u64,
    /// The advertised `host:port`, at most 255 bytes. Port 0 means the listening port.
    pub address: String,
}
