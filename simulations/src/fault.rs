//! The faults that the simulation can inject, with their targets and timing.

use std::fmt;

use tollgate_node::{Event, NodeId};

use crate::disk::Condition;
use crate::kernel::Ms;
use crate::network::Weather;
use crate::wiretap::Rule;

/// A scheduled fault.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) at: Ms,
    /// Duration of the fault, or of the time that a node is down.
    pub(crate) lasts: Ms,
    pub(crate) action: Action,
}

/// The effect of a fault.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    /// With the network.
    Network(Network),
    /// With a machine, while its process goes on, if it can.
    Machine(Who, Machine),
    /// A process or a machine goes down.
    Down(Who, Down),
    /// An operator does something.
    Operator(Operator),
    /// All machines lose power at once.
    Blackout,
    /// All wall clocks step by so many milliseconds.
    StepWalls(i64),
    /// The data of a node is copied, and put back so much later. The node starts cut off, for as long as the fault lasts.
    Restore(NodeId, Ms),
}

/// A fault of the network.
#[derive(Clone, Debug)]
pub(crate) enum Network {
    /// It is as bad as this.
    Weather(Weather),
    /// A node hears nobody and is not heard.
    Isolate(Who),
    /// A node hears others, and they do not hear it.
    Mute(Who),
    /// A node is heard, and hears nobody.
    Deafen(Who),
    /// One link is cut, one way.
    CutLink(Who, Who),
    /// A node is isolated and back, again and again, as often.
    Flap(Who, u64),
    /// One kind of message is lost, late or repeated, or its sender crashes.
    Intercept(Rule),
    /// The next node that reaches this point is isolated.
    IsolateAt(Point),
}

/// A fault of a machine.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Machine {
    /// Its disk is as bad as this.
    Disk(Condition),
    /// Its wall clock steps by so many milliseconds.
    StepWall(i64),
    /// Its clocks gain so many millionths.
    Drift(i64),
    /// Its process stands still.
    Pause,
    /// It is suspended: the process and its timers stand still, while the boot clock and the wall clock go on.
    Suspend,
    /// It is a virtual machine that is paused with all its clocks. Its wall clock is set right afterwards.
    Freeze,
    /// A bucket actor panics when it next comes to this point.
    Panic(Point),
}

/// The way in which a node goes down.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Down {
    /// Its process is killed.
    Killed,
    /// Its machine loses power.
    PowerLost,
    /// Its machine loses power, or its process is killed, as soon as something is not synced.
    WhileUnsynced,
    /// The same so many milliseconds after it tells of this.
    At(Point, Ms),
    /// It is stopped in order.
    Stopped,
    /// Its process is killed, and starts again on a disk of which reads fail.
    Unreadable,
}

/// An operation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operator {
    /// All processes are stopped in order and started anew, one after the other.
    Roll,
    /// A node is to lead nothing for a while.
    Drain(Who),
    /// A node is added.
    Join,
    /// A node is removed.
    Remove(Who),
}

/// The target of a fault.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Who {
    /// This node.
    Node(NodeId),
    /// The leader of this shard at that time.
    LeaderOf(u32),
    /// The leader of group 0 at that time.
    LeaderOfAll,
}

/// A point in a node's work.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Point {
    Deciding,
    Proposed,
    Committed,
    TookOver,
    HandingOver,
    HandedOver,
    ShardSealed,
    ShardMoved,
    SnapshotSaved,
    Voting,
    Alerting,
    Alerted,
    Claimed,
    Delivering,
    Delivered,
}

impl Point {
    pub(crate) const ALL: [Self; 9] = [
        Self::Proposed,
        Self::Committed,
        Self::TookOver,
        Self::HandingOver,
        Self::HandedOver,
        Self::ShardSealed,
        Self::ShardMoved,
        Self::SnapshotSaved,
        Self::Voting,
    ];

    /// Those within a bucket actor.
    pub(crate) const ACTOR: [Self; 4] = [Self::Deciding, Self::Proposed, Self::Committed, Self::HandingOver];

    /// Those on the way of an alert.
    pub(crate) const ALERTS: [Self; 5] =
        [Self::Alerting, Self::Alerted, Self::Claimed, Self::Delivering, Self::Delivered];

    /// True if the event is of this point.
    pub(crate) fn is_told_by(self, event: &Event) -> bool {
        matches!(
            (self, event),
            (Self::Deciding, Event::Deciding { .. })
                | (Self::Proposed, Event::Proposed { .. })
                | (Self::Committed, Event::Committed { .. })
                | (Self::TookOver, Event::TookOver { .. })
                | (Self::HandingOver, Event::HandingOver { .. })
                | (Self::HandedOver, Event::HandedOver { .. })
                | (Self::ShardSealed, Event::ShardSealed { .. })
                | (Self::ShardMoved, Event::ShardMoved { .. })
                | (Self::SnapshotSaved, Event::SnapshotSaved { .. })
                | (Self::Voting, Event::Voting { .. })
                | (Self::Alerting, Event::Alerting)
                | (Self::Alerted, Event::Alerted)
                | (Self::Claimed, Event::Claimed { .. })
                | (Self::Delivering, Event::Delivering { .. })
                | (Self::Delivered, Event::Delivered { .. })
        )
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {}.{:03} for {} ms: {:?}", self.at / 1000, self.at % 1000, self.lasts, self.action)
    }
}
