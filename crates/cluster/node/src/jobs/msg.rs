//! Messages of the job actor.

use tokio::sync::oneshot;
use tollgate_raft::NodeId;

#[derive(Debug)]
pub(crate) enum JobMsg {
    /// From a timer of this actor.
    Tick,
    /// From the supervisor: end the leadership, in favour of a node if one is named. Answered when that is done.
    HandOver(Option<NodeId>, oneshot::Sender<()>),
}
