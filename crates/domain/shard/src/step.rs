//! Inputs and effects of a shard.

use tollgate_limiter::{Applied, ArrivalWitness, BucketId, Command, LeaderOptions, ShardTime, Stamp};

use crate::request::ShardCall;
use crate::response::ShardResponse;

/// Settings of a shard's leader.
#[derive(Clone, Debug)]
pub struct ShardOptions {
    /// This node's id.
    pub node: u64,
    /// Settings of the decisions.
    pub leader: LeaderOptions,
    /// Deadline of a request that waits for a commit, in nanoseconds.
    pub deadline_ns: i64,
}

/// The settings of a shard that follow the distance to its replicas and their liveness, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct ShardTiming {
    /// The longest round trip to a peer; 0 on a local network.
    pub round_trip_ns: i64,
    /// Replaces [`ShardOptions::deadline_ns`].
    pub deadline_ns: i64,
    /// How long a commit may take before its requests fail, if that is longer than their deadline.
    pub commit_timeout_ns: i64,
    /// The same for steps on counters, which cannot be undone or retried.
    pub write_timeout_ns: i64,
    /// Added to the lifetime of a hold.
    pub hold_extension_ns: i64,
}

/// Inputs of a shard.
#[derive(Debug)]
pub enum Input<W> {
    /// All entries committed by earlier leaders are applied. Carries the arrival of their last stamp.
    CaughtUp(Option<ArrivalWitness>),
    /// The result of [`Effect::QueryReplicas`].
    Recovered(RecoveredTime),
    /// Requests, in their order.
    Requests(Vec<ShardCall<W>>),
    /// Requests were decided [directly](crate::Shard::decide_directly).
    Decided,
    /// The proposal is committed and applied.
    Committed(Applied),
    /// The timer set by [`Effect::WakeAfter`] has fired.
    Wake,
    /// The group's beat, after an [`Effect::AwaitBeat`].
    Beat,
    /// Another second has passed.
    Tick,
    /// Continue the [sweep](crate::Shard::has_sweep_backlog) of the last tick.
    Sweep,
    /// The limits or the node's lease have changed.
    LimitsChanged,
    /// Commit the current time, even if the shard is idle.
    Stamp,
    /// End the leadership without losing units.
    HandOver,
}

/// Effects that a driver carries out, in this order, after [`Shard::step`](crate::Shard::step) has returned.
#[derive(Debug)]
pub enum Effect<W> {
    /// Send a response. If the waiter is gone, the driver must refund the units with
    /// [`BucketResult::undo`](crate::BucketResult::undo).
    Reply(W, ShardResponse),
    /// Propose a command to the group: [`Input::Committed`].
    Propose(Command),
    /// Query the other replicas for the time elapsed since this stamp: [`Input::Recovered`]. If `is_witnessed`, make
    /// only one attempt.
    QueryReplicas {
        /// The last stamp.
        stamp: Stamp,
        /// True if this node observed time passing since the stamp.
        is_witnessed: bool,
    },
    /// Send [`Input::Wake`] after this many nanoseconds, replacing any earlier timer.
    WakeAfter(i64),
    /// Send [`Input::Beat`] at the group's next beat, and commit the proposals of that beat in one entry.
    AwaitBeat,
    /// Invalidate other nodes' cached denials of a bucket that may have regained units.
    InvalidateDenials(BucketId),
    /// Report a milestone.
    Report(Milestone),
    /// The leadership has ended without losing units, and another node may take over.
    HandedOver,
    /// The leadership is over, for this reason.
    Stop(&'static str),
}

/// A milestone in the life of a leadership.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Milestone {
    /// The leadership begins without knowing how much time has passed since the last stamp: the clock stays late by that much.
    ClockLate,
    /// Calendars were aligned with the wall clock, so the `retry_after` of earlier denials may be wrong.
    CalendarsCorrected,
    /// The leadership with this number has begun.
    TookOver(u64),
    /// A proposal has committed, with its latency in nanoseconds.
    Committed(i64),
    /// Nothing is in flight any more, and the first command of the handover is about to be proposed.
    HandingOver,
    /// The handover is committed.
    HandedOver,
}

/// Reports of the other replicas on the time since a stamp.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RecoveredTime {
    /// The current shard time, according to a replica that observed the elapsed time.
    Observed(ShardTime),
    /// No replica observed the elapsed time.
    NoWitness,
    /// Some replicas did not respond, and none of the others observed the elapsed time.
    Unknown,
}
