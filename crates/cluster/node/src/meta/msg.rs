//! Messages of the meta actor.

use tokio::sync::oneshot;
use tollgate_metadata::change::ChangeFailure;
use tollgate_metadata::moves::Step;
use tollgate_metadata::state::{Applied, Change};
use tollgate_peers::peers::wire::LeaseGrant;
use tollgate_raft::NodeId;

/// Where the answer to a change goes.
pub(crate) type ChangeReply = oneshot::Sender<Result<Applied, ChangeFailure>>;

#[derive(Debug)]
pub(crate) enum MetaMsg {
    /// From this node or another: make a change, known by its number. Answered when it holds on every node; only the leader of group 0
    /// makes it.
    Change(u128, Box<Change>, ChangeReply),
    /// From a task of this actor: the change is over, one way or the other.
    Changed,
    /// From a task of this actor: group 0's state has changed here.
    Applied,
    /// From a task of this actor: the shards that are led here count by this version of the limits, but for those that could not commit it in time, which decide nothing.
    InForce(u64),
    /// From a node that joins: who leads group 0, and where that is.
    Leader(oneshot::Sender<Option<(NodeId, String)>>),
    /// From any node: it counts by this version of the limits and asks for a lease.
    Lease(NodeId, u64, oneshot::Sender<Option<LeaseGrant>>),
    /// From a task of this actor: somebody waits for a lease.
    LeaseWanted,
    /// From a task of this actor: the lease was granted or not.
    LeaseAsked,
    /// From a task of this actor: a step of a move is over.
    Moved { failed: Option<Step> },
    /// From a timer of this actor.
    Tick,
}
