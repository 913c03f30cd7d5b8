//! Calls between the replicas of groups, in a form that can be sent.

use std::time::Duration;

use futures::future::BoxFuture;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::NodeId;
use crate::types::{AppendEntries, SnapshotMeta, TypeConfig, Vote};

/// Deadline of one part of a snapshot.
pub(crate) const SNAPSHOT_PART_DEADLINE: Duration = Duration::from_secs(5);

/// Carries calls to the other nodes.
pub trait Calls: Send + Sync + 'static {
    /// Sends a call to a node and returns what [`HostedGroups::answer`] returned there.
    ///
    /// [`HostedGroups::answer`]: crate::HostedGroups::answer
    fn call(&self, to: NodeId, call: RaftCall, deadline: Duration) -> BoxFuture<'_, Result<Vec<u8>, CallFailure>>;

    /// When this process learned that the previous holder of a node number is gone; `None` if it knows of no such holder.
    fn replaced_at(&self, _node: NodeId) -> Option<Instant> {
        None
    }
}

/// Why a call has no answer.
#[derive(Debug, thiserror::Error)]
pub enum CallFailure {
    /// It does not fit into one message.
    #[error("the call is too large to be sent")]
    TooLarge,
    /// No answer came in time, or none that can be read.
    #[error("{0}")]
    NoAnswer(String),
    /// The other node answered that it cannot do it.
    #[error(transparent)]
    Refused(#[from] RaftRefusal),
    /// This node sends nothing now: it leads, and no quorum answers.
    #[error("this node leads without a quorum, and sends nothing")]
    CheckQuorum,
}

/// A call from a replica to another, or several to one node.
#[derive(Debug, Deserialize, Serialize)]
pub struct RaftCall(pub(crate) Call);

#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Call {
    /// To the replica of one group: `Result<…, RaftRefusal>`, whose `Ok` is openraft's answer.
    Group(u32, RaftRequest),
    /// The heartbeats of the groups that the node leads: a `HeartbeatAnswer` for each, in their order.
    Heartbeats(Vec<(u32, AppendEntries)>),
}

/// A call to one replica.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum RaftRequest {
    /// From a leader: append these entries; none in a heartbeat.
    Append(AppendEntries),
    /// From a candidate: vote for me.
    Vote(VoteRequest<TypeConfig>),
    /// From a node that would become a candidate: would you vote for me?
    PreVote(VoteRequest<TypeConfig>),
    /// From a leader that ends its leadership: this node is to be the next.
    TransferLeader(TransferLeaderRequest<TypeConfig>),
    /// From a leader: a part of a snapshot.
    Snapshot(SnapshotPart),
}

/// A part of a snapshot, sent to a replica that the log cannot bring up to date. Parts come one after the other.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct SnapshotPart {
    /// The leader that sends it.
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    /// Where in the encoded state this part begins, in bytes; at 0 a new snapshot begins.
    pub(crate) offset: u64,
    pub(crate) data: Vec<u8>,
    /// Nothing follows.
    pub(crate) is_last: bool,
}

/// Why a replica did not process a call.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, thiserror::Error)]
pub enum RaftRefusal {
    /// The node has no replica of the group.
    #[error("the node does not host this group")]
    NotHosted,
    /// The group has stopped there. That node logs why.
    #[error("the group has stopped there")]
    Stopped,
    /// The disk takes nothing now.
    #[error("the disk is full there, and the queue of writes to it")]
    DiskFull,
    /// No replica sends this: a term or a log position that cannot be, or in the name of another node.
    #[error("the call holds what no replica sends")]
    Implausible,
    /// Parts of a snapshot got lost, or the log no longer has its last entry: it is to be sent again from its beginning.
    #[error("a part of the snapshot is missing")]
    PartMissing,
}
