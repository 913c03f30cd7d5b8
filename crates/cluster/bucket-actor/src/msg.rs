//! Messages of the bucket actor.

use tokio::sync::oneshot;
use tollgate_limiter::Applied;
use tollgate_raft::{NodeId, ProposeError};
use tollgate_shard::RecoveredTime;

#[derive(Debug)]
pub enum BucketMsg {
    /// From the inbox: something waits there.
    Drain,
    /// From a thread that has decided requests itself.
    Decided,
    /// From a proposal of this actor: it is committed and applied, or will not be.
    Completed(Result<Applied, ProposeError>),
    /// From a timer of this actor: a request's turn has come, or it has waited as long as it may.
    Wake,
    /// From a timer of this actor: what waits in the inbox since before the leadership has waited as long as it may.
    Refuse,
    /// From a timer of this actor, once a second.
    Tick,
    /// From a task of this actor: all that earlier leaderships committed is applied.
    CaughtUp,
    /// From a task of this actor: how much time has passed since the shard's last stamp.
    Recovered(RecoveredTime),
    /// From the meta actor: the limits have changed. Answered when the shard counts by them; from now on nothing is decided by earlier ones.
    Reshape(oneshot::Sender<()>),
    /// From the supervisor: end the leadership without a loss, in favour of a node if one is named. Answered when that is committed
    /// or cannot be.
    HandOver(Option<NodeId>, oneshot::Sender<()>),
}
