//! The errors that end the startup of a node.

use std::collections::BTreeMap;
use std::time::Duration;

use tollgate_metadata::change::{ChangeError, ChangeFailure};
use tollgate_metadata::version::TooOld;
use tollgate_peers::census::OutdatedData;
use tollgate_raft::{GroupStartError, NodeId};

use crate::node::identity::IdentityError;

/// Timeout for a standalone node to become leader of its groups.
pub(crate) const START_DEADLINE: Duration = Duration::from_secs(30);

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A group failed to start or to read its data.
    #[error(transparent)]
    Group(#[from] GroupStartError),
    /// The metadata group failed to commit the cluster's identity.
    #[error("failed to create cluster: {0}")]
    Founding(ChangeFailure),
    /// A group did not elect a leader in time.
    #[error("timed out after {START_DEADLINE:?} waiting for {0} to elect a leader")]
    NoLeader(&'static str),
    /// A setting that is fixed at the cluster's creation has another value.
    #[error(
        "{key} is {configured}, but this cluster was created with {created}, which cannot be changed: set it to {created}, or omit it"
    )]
    OtherSetting {
        /// The setting.
        key: &'static str,
        /// The configured value.
        configured: u32,
        /// The cluster's value.
        created: u32,
    },
    /// The contact node, or too many founders, rejected this node.
    #[error("failed to join cluster: {}", describe_rejections(.0))]
    Refused(BTreeMap<NodeId, String>),
    /// The node number is registered with another data directory.
    #[error(
        "node {0} is registered with another data directory; use a different node number or, if the directory was replaced, remove node {0} from the cluster first"
    )]
    OtherData(NodeId),
    /// The cluster did not accept the node or its configured limits.
    #[error("failed to register this node or apply its limits: {0}")]
    Registration(#[from] ChangeError),
    /// The node's identity cannot be persisted.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data directory was restored from an old copy.
    #[error(transparent)]
    Outdated(#[from] OutdatedData),
    /// Too many of the other nodes run a release that cannot share a cluster with this one.
    #[error(transparent)]
    TooOld(#[from] TooOld),
    /// An actor failed to start.
    #[error("failed to start actor: {0}")]
    Actor(#[from] ractor::SpawnErr),
}

fn describe_rejections(rejections: &BTreeMap<NodeId, String>) -> String {
    let each: Vec<String> =
        rejections.iter().map(|(node, rejection)| format!("rejected by node {node}: {rejection}")).collect();
    each.join("; ")
}
