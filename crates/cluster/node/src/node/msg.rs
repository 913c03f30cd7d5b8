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
    /// From a replica: this node has lost leadership of the shard.
    Follow(ShardId),
    /// From the meta actor: the limits have changed. Replies once every locally led shard enforces them.
    Reshape(oneshot::Sender<()>),
    /// From the meta actor: the membership or a node's duty has changed.
    PlacementChanged,
    /// From a task of this actor: the result of opening a newly assigned group.
    Opened(ShardId, Result<KeptGroup, GroupStartError>),
    /// From a task of this actor: the replica of a reassigned shard has closed.
    Closed(ShardId),
    /// From any node's meta actor: move a locally led shard to these replicas. Replies when done.
    Move(ShardId, BTreeSet<NodeId>, oneshot::Sender<Result<(), MoveFailure>>),
    /// From the node: transfer every leadership that has a successor. Replies when done.
    Drain(oneshot::Sender<()>),
    /// From the node: end every leadership without losing units. Replies when done.
    HandOver(oneshot::Sender<()>),
    /// From a timer of this actor.
    Tick,
}
