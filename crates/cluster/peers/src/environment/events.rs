//! The events that a node reports to its observer.

use tollgate_alerts::DeliveryOutcome;
use tollgate_limiter::ShardId;
use tollgate_raft::NodeId;

/// Observes node events. Production turns them into metrics and logs. A simulation checks them, and may crash the node
/// at any event.
pub trait Events: Send + Sync + 'static {
    /// Handles an event. Called on hot paths, so it must not block.
    fn on(&self, event: Event);
}

/// An observable event in a node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Event {
    /// A bucket actor is about to decide a batch of requests.
    Deciding {
        /// The shard.
        shard: ShardId,
        /// Requests in this batch; at least 1.
        requests: usize,
    },
    /// A bucket actor proposed its pending changes.
    Proposed {
        /// The shard.
        shard: ShardId,
    },
    /// A proposal of a bucket actor is committed.
    Committed {
        /// The shard.
        shard: ShardId,
        /// Time from proposal to commit, in nanoseconds.
        took_ns: i64,
    },
    /// A bucket actor began a leadership.
    TookOver {
        /// The shard.
        shard: ShardId,
        /// The leadership's number.
        leadership: u64,
    },
    /// A new leader could not determine the time elapsed since its predecessor. The shard's clock lags by that much,
    /// and buckets miss that refill.
    ClockLate {
        /// The shard.
        shard: ShardId,
    },
    /// A bucket actor has nothing in flight, and is about to commit its handover.
    HandingOver {
        /// The shard.
        shard: ShardId,
    },
    /// A bucket actor stepped down without losing units.
    HandedOver {
        /// The shard.
        shard: ShardId,
    },
    /// A shard is sealed in its group, and about to be copied to another.
    ShardSealed {
        /// The shard.
        shard: ShardId,
    },
    /// A shard is open in its next group, and about to be dropped from the previous one.
    ShardMoved {
        /// The shard.
        shard: ShardId,
    },
    /// A request was decided without a quorum, according to the limit's `on_unavailable`.
    Degraded {
        /// The shard.
        shard: ShardId,
    },
    /// A request is sent to the node that leads its shard.
    Forwarded {
        /// The shard.
        shard: ShardId,
    },
    /// A request was denied from the denial cache, without contacting the shard's leader.
    DenialRecalled {
        /// The shard.
        shard: ShardId,
    },
    /// An actor failed and is restarting from committed state.
    ActorRestarted {
        /// The shard.
        shard: ShardId,
    },
    /// A Raft group stopped after a disk failure. Recovery requires a node restart.
    GroupFailed {
        /// The group ID: 0 is the metadata group, and the groups of shards and jobs follow.
        group: u32,
    },
    /// A vote is about to be persisted. It has not been sent yet.
    Voting {
        /// The group.
        group: u32,
    },
    /// A vote is persisted and may be sent to the candidate.
    Voted {
        /// The group.
        group: u32,
        /// The term of the vote.
        term: u64,
        /// The node that receives the vote.
        candidate: NodeId,
    },
    /// A group's log entries became durable on this node.
    Stored {
        /// The group.
        group: u32,
        /// Time from submitting the write until it was durable, in nanoseconds.
        took_ns: i64,
    },
    /// A group's snapshot is saved.
    SnapshotSaved {
        /// The group.
        group: u32,
        /// Size in bytes.
        bytes: usize,
    },
    /// An alert rule skipped subjects because it cannot track any more.
    AlertSubjectsSkipped {
        /// Number of subjects.
        subjects: u64,
    },
    /// This node, as metadata leader, is about to commit alert changes.
    Alerting,
    /// The alert changes are committed.
    Alerted,
    /// A delivery attempt is committed and about to start.
    Claimed {
        /// The message's number.
        message: u64,
    },
    /// A delivery attempt has finished, and its outcome is about to be committed.
    Delivering {
        /// The message's number.
        message: u64,
        /// The attempt's outcome.
        outcome: DeliveryOutcome,
    },
    /// The outcome of a delivery attempt is committed.
    Delivered {
        /// The message's number.
        message: u64,
    },
}
