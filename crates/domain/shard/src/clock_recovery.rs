//! Resumes a shard's clock when its last stamp comes from another machine or an earlier boot.
//!
//! # Invariants
//!
//! - The recovered clock is never before the last stamp.
//! - It advances only by time that a replica observed. Wall clocks count only if all replicas report that they
//!   observed none.

use tollgate_limiter::{ArrivalWitness, ClockReading, ShardClock, Stamp};

use crate::step::RecoveredTime;

/// How far a reported time may trail the wall clock, because of transit time and ordinary skew between nodes.
const TOLERATED_LAG_NS: i64 = 2_000_000_000;

/// A clock recovery that waits for the other replicas' reports.
#[derive(Clone, Copy, Debug)]
pub struct ClockRecovery {
    /// The last stamp.
    stamp: Stamp,
    /// The clock according to the time observed on this node, if any.
    witnessed: Option<ShardClock>,
}

impl ClockRecovery {
    /// Starts a recovery. `arrival` records the last stamp's arrival on this node.
    pub fn begin(stamp: Stamp, arrival: Option<ArrivalWitness>, clocks: ClockReading) -> Self {
        debug_assert!(stamp.reading.boot != clocks.boot, "a stamp from this boot needs no clock recovery");
        Self { stamp, witnessed: ShardClock::witnessed(stamp, arrival, clocks) }
    }

    /// True if this node observed time passing since the stamp.
    pub fn is_witnessed(&self) -> bool {
        self.witnessed.is_some()
    }

    /// True if some of the elapsed time remains unknown, which leaves the clock permanently late.
    ///
    /// A replica that first receives the stamp from this leader has observed almost none of that time. The wall clock
    /// reveals this, but is not trusted to correct it.
    pub fn is_late(&self, time: RecoveredTime, clocks: ClockReading) -> bool {
        let by_wall_clock = ShardClock::resume(self.stamp, clocks).now(clocks.mono_ns);
        self.witnessed.is_none()
            && match time {
                RecoveredTime::Observed(at) => at.plus(TOLERATED_LAG_NS) < by_wall_clock,
                RecoveredTime::NoWitness => false,
                RecoveredTime::Unknown => true,
            }
    }

    /// Returns the recovered clock. The longest observed time wins.
    pub fn clock(self, time: RecoveredTime, clocks: ClockReading) -> ShardClock {
        match (self.witnessed, time) {
            (Some(mut clock), RecoveredTime::Observed(at)) => {
                clock.follow(Stamp { at, reading: clocks }, clocks.mono_ns);
                clock
            }
            (Some(clock), RecoveredTime::NoWitness | RecoveredTime::Unknown) => clock,
            (None, RecoveredTime::Observed(at)) => ShardClock::seen(Stamp { at, reading: clocks }, clocks.mono_ns),

            // All replicas have restarted, so only wall clocks are available.
            (None, RecoveredTime::NoWitness) => ShardClock::resume(self.stamp, clocks),
            (None, RecoveredTime::Unknown) => ShardClock::seen(self.stamp, clocks.mono_ns),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_that_misses_most_of_an_election_leaves_the_clock_late() {
        let (stamp, clocks) = (Stamp::default(), ClockReading { mono_ns: 0, wall_ns: 15_000_000_000, boot: 1 });
        let recovery = ClockRecovery::begin(stamp, None, clocks);
        let is_late = |observed_ns| recovery.is_late(RecoveredTime::Observed(stamp.at.plus(observed_ns)), clocks);
        assert_eq!([800_000_000, 14_900_000_000].map(is_late), [true, false]);
    }
}
