//! Messages of the job actor.

use tokio::sync::oneshot;
use tollgate_raft::NodeId;

#[derive(Debug)]
pub(crate) enum JobMsg {
    /// From a timer of this actor.
    Tick,
    /// From the supervisor: step down, transferring leadership to the given node if any. Replies when done.
    HandOver(Option<NodeId>, oneshot::Sender<()>),
}
