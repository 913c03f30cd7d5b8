//! Resumes a shard's clock when its last stamp comes from another machine or an earlier boot.

use tollgate_limiter::{ArrivalWitness, ClockReading, ShardClock, Stamp};

use crate::step::RecoveredTime;

/// A clock recovery that waits for the other replicas' reports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockRecovery {
    /// The last stamp.
    stamp: Stamp,
    /// The clock according to the time observed on this node, if any.
    witnessed: Option<ShardClock>,
}

impl ClockRecovery {
    /// Starts a recovery. `seen` records the last stamp's arrival on this node.
    pub(crate) fn begin(stamp: Stamp, seen: Option<ArrivalWitness>, clocks: ClockReading) -> Self {
        debug_assert!(stamp.reading.boot != clocks.boot, "a stamp from this boot needs no clock recovery");
        Self { stamp, witnessed: ShardClock::witnessed(stamp, seen, clocks) }
    }

    /// True if this node observed time passing since the stamp.
    pub(crate) fn is_witnessed(&self) -> bool {
        self.witnessed.is_some()
    }

    /// True if the elapsed time remains unknown, which leaves the clock permanently late.
    pub(crate) fn is_late(&self, time: RecoveredTime) -> bool {
        self.witnessed.is_none() && time == RecoveredTime::Unknown
    }

    /// Returns the recovered clock. The longest observed time wins.
    pub(crate) fn clock(self, time: RecoveredTime, clocks: ClockReading) -> ShardClock {
        match (self.witnessed, time) {
            (Some(mut clock), RecoveredTime::Seen(at)) => {
                clock.follow(Stamp { at, reading: clocks }, clocks.mono_ns);
                clock
            }
            (Some(clock), RecoveredTime::NoWitness | RecoveredTime::Unknown) => clock,
            (None, RecoveredTime::Seen(at)) => ShardClock::seen(Stamp { at, reading: clocks }, clocks.mono_ns),

            // All replicas have restarted, so only wall clocks are available.
            (None, RecoveredTime::NoWitness) => ShardClock::resume(self.stamp, clocks),
            (None, RecoveredTime::Unknown) => ShardClock::seen(self.stamp, clocks.mono_ns),
        }
    }
}
