//! Messages of the bucket actor.

use std::sync::Weak;

use ractor::ActorRef;
use tokio::sync::oneshot;
use tollgate_limiter::Applied;
use tollgate_raft::ProposeError;
use tollgate_shard::RecoveredTime;

use crate::slot::ShardSlot;

#[derive(Debug)]
pub enum BucketMsg {
    /// From the inbox: requests are waiting.
    Drain,
    /// From a thread that has decided requests itself.
    Decided,
    /// From the group's proposer: the proposal was committed and applied, or has failed.
    Completed(Result<Applied, ProposeError>),
    /// From a timer: a request has reached its turn or its deadline.
    Wake,
    /// From the group's [`Beat`](crate::Beat): the changes that no response waits for are due.
    Beat,
    /// From a timer: requests that arrived before the takeover have reached their deadline.
    RejectBuffered,
    /// From a timer: the scripts that an earlier turn has left may run.
    RunScripts,
    /// From a timer of this actor, once a second.
    Tick,
    /// From a timer: the next part of a tick's sweep is due.
    Sweep,
    /// From the catch-up task: all entries committed by earlier leaders are applied.
    CaughtUp,
    /// From a task of this actor: how much time has passed since the shard's last stamp.
    Recovered(RecoveredTime),
    /// From the supervisor: a replica has not witnessed the last stamp, and needs a new one.
    Stamp,
    /// From the meta actor: the limits have changed, and no further decision uses the old ones. The actor replies once
    /// the shard enforces the new limits.
    Reshape(oneshot::Sender<()>),
    /// From the supervisor: end the leadership without losing units. The actor replies once the handover has committed
    /// or failed.
    HandOver(oneshot::Sender<()>),
}

impl BucketMsg {
    /// Handles the message on this thread if the actor's shard is free, and otherwise sends it.
    pub(crate) fn deliver(self, slot: &Weak<ShardSlot>, actor: &ActorRef<Self>) {
        let unhandled = slot.upgrade().and_then(|slot| slot.try_handle(actor.get_id(), self));
        unhandled.into_iter().for_each(|message| drop(actor.cast(message)));
    }
}
