//! Continues a shard's clock on a machine that has not seen it run since its last stamp.

use tollgate_limiter::{ArrivalWitness, ClockReading, ShardClock, Stamp};

use crate::step::RecoveredTime;

/// A clock that waits for what the other replicas saw.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockRecovery {
    /// The last stamp.
    stamp: Stamp,
    /// The clock as time was seen to pass here; `None` where it was not.
    witnessed: Option<ShardClock>,
}

impl ClockRecovery {
    /// Begins with what was `seen` here of the last stamp.
    pub(crate) fn begin(stamp: Stamp, seen: Option<ArrivalWitness>, clocks: ClockReading) -> Self {
        debug_assert!(stamp.reading.boot != clocks.boot, "within one boot the monotonic clock has seen all");
        Self { stamp, witnessed: ShardClock::witnessed(stamp, seen, clocks) }
    }

    /// True if time was seen to pass here.
    pub(crate) fn is_witnessed(&self) -> bool {
        self.witnessed.is_some()
    }

    /// True if it stays unknown how much time has passed, so that the clock is late from here on.
    pub(crate) fn is_late(&self, time: RecoveredTime) -> bool {
        self.witnessed.is_none() && time == RecoveredTime::Unknown
    }

    /// The clock by what the other replicas saw: whoever saw the most time pass is right.
    pub(crate) fn clock(self, time: RecoveredTime, clocks: ClockReading) -> ShardClock {
        match (self.witnessed, time) {
            (Some(mut clock), RecoveredTime::Seen(at)) => {
                clock.follow(Stamp { at, reading: clocks }, clocks.mono_ns);
                clock
            }
            (Some(clock), RecoveredTime::NoWitness | RecoveredTime::Unknown) => clock,
            (None, RecoveredTime::Seen(at)) => ShardClock::seen(Stamp { at, reading: clocks }, clocks.mono_ns),

            // All replicas were started anew, so wall clocks are the best there is.
            (None, RecoveredTime::NoWitness) => ShardClock::resume(self.stamp, clocks),
            (None, RecoveredTime::Unknown) => ShardClock::seen(self.stamp, clocks.mono_ns),
        }
    }
}
