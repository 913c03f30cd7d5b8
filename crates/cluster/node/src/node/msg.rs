//! Messages of the supervisor.

use std::collections::BTreeSet;

use tokio::sync::oneshot;
use tollgate_limiter::ShardId;
use tollgate_peers::groups::KeptGroup;
use tollgate_peers::peers::wire::MoveFailure;
use tollgate_raft::{GroupStartError, LeaderId, NodeId};

#[derive(Debug)]
pub(crate) enum SupervisorMsg {
    /// From a replica: this node leads the shard.
    Lead(ShardId, LeaderId),
    /// From a replica: it leads it no longer.
    Follow(ShardId),
    /// From the meta actor: the limits have changed. Answered when every shard that is led here counts by them.
    Reshape(oneshot::Sender<()>),
    /// From the meta actor: nodes have come, gone, or changed what they do.
    PlacementChanged,
    /// From a task of this actor: the group of a shard that is to be kept here is open, or cannot be.
    Opened(ShardId, Result<KeptGroup, GroupStartError>),
    /// From a task of this actor: the group of a shard that is kept elsewhere is closed.
    Closed(ShardId),
    /// From the meta actor here or elsewhere: these nodes are to keep a shard that is led here. Answered when they do.
    Move(ShardId, BTreeSet<NodeId>, oneshot::Sender<Result<(), MoveFailure>>),
    /// From the node: lead nothing that another can lead. Answered when that is so.
    Drain(oneshot::Sender<()>),
    /// From the node: end every leadership without a loss. Answered when that is done.
    HandOver(oneshot::Sender<()>),
    /// From a timer of this actor.
    Tick,
}
