//! Inputs and effects of a shard.

use tollgate_limiter::{Applied, ArrivalWitness, BucketId, Command, LeaderOptions, ShardTime, Stamp};

use crate::request::{ShardCall, ShardResponse};

/// Settings of a shard's leader.
#[derive(Clone, Debug)]
pub struct ShardOptions {
    /// Number of the node.
    pub node: u64,
    /// Settings of the decisions.
    pub leader: LeaderOptions,
    /// Deadline of a request that waits for a commit, in nanoseconds.
    pub deadline_ns: i64,
}

/// Inputs of a shard.
#[derive(Debug)]
pub enum Input<W> {
    /// All that earlier leaderships committed is applied here; with the arrival of their last stamp.
    CaughtUp(Option<ArrivalWitness>),
    /// The reports that [`Effect::AskReplicas`] asked for.
    Recovered(RecoveredTime),
    /// Requests, in their order.
    Requests(Vec<ShardCall<W>>),
    /// Requests were decided [directly](crate::Shard::decide_directly).
    Decided,
    /// The proposal is committed and applied.
    Committed(Applied),
    /// The time of an [`Effect::WakeAfter`] has come.
    Wake,
    /// Another second has passed.
    Tick,
    /// The limits or the node's right to count by them have changed.
    LimitsChanged,
    /// The leadership is to end without a loss.
    HandOver,
}

/// Effects that a driver carries out, in this order, after [`Shard::step`](crate::Shard::step) has returned.
#[derive(Debug)]
pub enum Effect<W> {
    /// Send a response. What an answer gave to a waiter that has gone is to be given back: [`Answer::undo`](crate::Answer::undo).
    Reply(W, ShardResponse),
    /// Propose a command to the group: [`Input::Committed`].
    Propose(Command),
    /// Ask the other replicas how much time has passed since this stamp: [`Input::Recovered`]. Where `is_witnessed`, time was seen to pass
    /// here, and they are asked once.
    AskReplicas {
        /// The last stamp.
        stamp: Stamp,
        /// True if this node saw time pass since.
        is_witnessed: bool,
    },
    /// Send [`Input::Wake`] after so many nanoseconds, in place of any that was asked for before.
    WakeAfter(i64),
    /// Have the other nodes drop their cached denials of a bucket: units may have come back to it.
    InvalidateDenials(BucketId),
    /// Report a milestone.
    Report(Milestone),
    /// The leadership has ended without a loss: another node may lead.
    HandedOver,
    /// The leadership is over, for this reason.
    Stop(&'static str),
}

/// A milestone in the life of a leadership.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Milestone {
    /// The leadership begins without knowing how much time has passed since the last stamp: the clock stays late by that much.
    ClockLate,
    /// Calendars were set by the wall clock, so denials may end at another time than was told.
    CalendarsCorrected,
    /// The leadership with this number has begun.
    TookOver(u64),
    /// A proposal is committed, after so many nanoseconds.
    Committed(i64),
    /// Nothing is in flight any more, and the first command of the handover is about to be proposed.
    HandingOver,
    /// The handover is committed.
    HandedOver,
}

/// Reports of the other replicas on the time since a stamp.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RecoveredTime {
    /// One saw the clock run, and this is what it shows.
    Seen(ShardTime),
    /// No replica did.
    NoWitness,
    /// Some have not answered, and of the others none did.
    Unknown,
}
