//! Messages of the meta actor.

use tokio::sync::oneshot;
use tollgate_metadata::change::ChangeFailure;
use tollgate_metadata::condition::Unchanged;
use tollgate_metadata::moves::Step;
use tollgate_metadata::state::{Applied, Change};
use tollgate_peers::messaging::wire::LeaseGrant;
use tollgate_raft::NodeId;

/// The reply channel of a change.
pub(crate) type ChangeReply = oneshot::Sender<Result<Applied, ChangeFailure>>;

/// A requested change.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    /// Deduplicates retries.
    pub(crate) id: u128,
    pub(crate) change: Change,
    /// Only a change of the limits may have one, because those are made one at a time.
    pub(crate) condition: Option<Box<Unchanged>>,
}

#[derive(Debug)]
pub(crate) enum MetaMsg {
    /// From any node to the metadata leader: apply a change. Replies once it is in effect on every node.
    Change(Box<Proposal>, ChangeReply),
    /// From a task of this actor: the current change has succeeded or failed.
    Changed,
    /// From a task of this actor: the local metadata replica has changed.
    Applied,
    /// From a task of this actor: each locally led shard enforces this version, or timed out and stopped deciding.
    Enforced(u64),
    /// From a joining node: return the metadata leader's ID and address.
    Leader(oneshot::Sender<Option<(NodeId, String)>>),
    /// From any node: request a lease for the version that it enforces.
    Lease(NodeId, u64, oneshot::Sender<Option<LeaseGrant>>),
    /// From a task of this actor: a request is waiting for a lease.
    LeaseWanted,
    /// From a task of this actor: the lease request has succeeded or failed.
    LeaseRequestEnded,
    /// From a task of this actor: a rebalancing step has finished.
    Rebalanced { failed: Option<Step> },
    /// From a timer of this actor.
    Tick,
}
