//! The outside world of a node, so that a simulation can give it another.

use std::sync::Arc;

use futures::future::BoxFuture;
use tollgate_alerts::{Attempt, Delivery, DeliveryOutcome};
use tollgate_limiter::{ClockReading, ShardId};
use tollgate_raft::NodeId;
use tollgate_storage::{RecordStorages, Storage};

/// Tells the time. Durations and timers go through `tokio::time`, which a simulation pauses.
pub trait Clock: Send + Sync + 'static {
    /// Reading of the node's clocks.
    fn read(&self) -> ClockReading;

    /// Reading of the monotonic clock, in nanoseconds.
    fn mono_ns(&self) -> i64 {
        self.read().mono_ns
    }

    /// Unix time in milliseconds.
    fn wall_ms(&self) -> i64 {
        self.read().wall_ns / 1_000_000
    }
}

/// Gives unpredictable numbers: identities of clusters and reservations.
pub trait Entropy: Send + Sync + 'static {
    /// 128 bits that nobody can guess, and that were never given before.
    fn bits(&self) -> u128;

    /// A number from 0 to 1.
    fn chance(&self) -> f64 {
        f64::from(self.bits() as u32) / f64::from(u32::MAX)
    }
}

/// Hears what happens. In production these become metrics and log lines; in a simulation checkers listen, and may crash the
/// node at any of them.
pub trait Events: Send + Sync + 'static {
    /// Something happened. Called on hot paths: must not block.
    fn on(&self, event: Event);
}

/// Something that happened in a node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Event {
    /// A bucket actor is about to decide this many requests of a shard.
    Deciding {
        /// The shard.
        shard: ShardId,
        /// Requests in this batch; at least 1.
        requests: usize,
    },
    /// A bucket actor proposed what was due.
    Proposed {
        /// The shard.
        shard: ShardId,
    },
    /// A proposal of a bucket actor is committed.
    Committed {
        /// The shard.
        shard: ShardId,
        /// From the proposal to here, in nanoseconds.
        took_ns: i64,
    },
    /// A bucket actor began a leadership.
    TookOver {
        /// The shard.
        shard: ShardId,
        /// The leadership's number.
        leadership: u64,
    },
    /// A leadership begins without knowing how much time has passed since the last: the shard's clock stays late by that much, and all
    /// buckets have not refilled meanwhile.
    ClockLate {
        /// The shard.
        shard: ShardId,
    },
    /// A bucket actor has nothing in flight any more, and is about to commit what it hands over.
    HandingOver {
        /// The shard.
        shard: ShardId,
    },
    /// A bucket actor ended its leadership without a loss.
    HandedOver {
        /// The shard.
        shard: ShardId,
    },
    /// A request was answered without the group, as the limit's `on_unavailable` says.
    Degraded {
        /// The shard.
        shard: ShardId,
    },
    /// A request is sent to the node that leads its shard.
    Forwarded {
        /// The shard.
        shard: ShardId,
    },
    /// A request was denied without asking the node that leads its shard, because what that said last still holds.
    DenialRecalled {
        /// The shard.
        shard: ShardId,
    },
    /// An actor failed and is started anew from committed state.
    ActorRestarted {
        /// The shard.
        shard: ShardId,
    },
    /// A Raft group stopped for good: its disk failed. Only a restart of the node helps.
    GroupFailed {
        /// The group; 0 is the cluster's own, shard `n` is group `n + 1`.
        group: u32,
    },
    /// A vote is about to be kept, before anybody is told of it.
    Voting {
        /// The group.
        group: u32,
    },
    /// A vote is kept, and whoever asked for it may be told.
    Voted {
        /// The group.
        group: u32,
        /// The term of the vote.
        term: u64,
        /// Candidate of the vote.
        candidate: NodeId,
    },
    /// Entries of a group's log are durable here.
    Stored {
        /// The group.
        group: u32,
        /// From when they were given to the storage to here, in nanoseconds.
        took_ns: i64,
    },
    /// A group's snapshot is saved.
    SnapshotSaved {
        /// The group.
        group: u32,
        /// Size in bytes.
        bytes: usize,
    },
    /// More was to be watched by a rule than can be: this much is not.
    Overlooked {
        /// Number of subjects.
        subjects: u64,
    },
    /// Changes of alerts that this node saw as leader of group 0 are about to be committed.
    Alerting,
    /// It is written down.
    Alerted,
    /// An attempt to deliver this message is written down, and about to be made.
    Claimed {
        /// The message's number.
        message: u64,
    },
    /// A receiver has answered an attempt, which is about to be written down.
    Delivering {
        /// The message's number.
        message: u64,
        /// Outcome of it.
        outcome: DeliveryOutcome,
    },
    /// Outcome of the attempt is written down.
    Delivered {
        /// The message's number.
        message: u64,
    },
}

/// Carries messages to receivers. Called by the leader of group 0, for each receiver with one message at a time.
pub trait Notifier: Send + Sync + 'static {
    /// Makes one attempt to deliver a message to the receiver that it names. One that takes longer than 25 s is given up.
    fn deliver(&self, delivery: Delivery) -> BoxFuture<'static, Attempt>;
}

/// Everything that a node takes from outside.
#[derive(Clone)]
pub struct Environment {
    /// The time.
    pub clock: Arc<dyn Clock>,
    /// Unpredictable numbers.
    pub entropy: Arc<dyn Entropy>,
    /// Observer of events.
    pub events: Arc<dyn Events>,
    /// The disk.
    pub storage: Arc<dyn Storage>,
    /// What it keeps of states that are too large for memory.
    pub records: Arc<dyn RecordStorages>,
    /// Notifier of receivers of alerts.
    pub notifier: Arc<dyn Notifier>,
}
