//! The shard clock, which is monotonic across leader changes and restarts.
//!
//! # Invariants
//!
//! - [`ShardClock::now`] never decreases, even if the node's monotonic clock does.
//! - A clock that continues from a stamp never reads earlier than that stamp.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Planted, ShardTime};

/// Reading of a node's clocks at one moment.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ClockReading {
    /// Nanoseconds on the monotonic clock, from the origin that `boot` identifies.
    pub mono_ns: i64,
    /// Unix time in nanoseconds. It can jump at any moment, so it is only a fallback.
    pub wall_ns: i64,
    /// Identifies the origin of `mono_ns`. Two readings are comparable only if their `boot` is equal.
    pub boot: u128,
}

impl ClockReading {
    /// Returns the wall-clock time since the Unix epoch, or zero if the clock is set earlier.
    pub fn since_epoch(self) -> Duration {
        Duration::from_nanos(u64::try_from(self.wall_ns).unwrap_or(0))
    }
}

/// The time at which a log entry was proposed, on the shard's clock and on the leader's clocks.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Stamp {
    /// The shard's time.
    pub at: ShardTime,
    /// The proposing node's clocks at that time.
    pub reading: ClockReading,
}

/// The clock of one shard on one node.
///
/// Between stamps, it follows only the monotonic clock. An NTP step or a time zone change therefore cannot refill or
/// starve a bucket. Only the *rate* of the node's clock matters.
#[derive(Clone, Copy, Debug)]
pub struct ShardClock {
    /// The latest time that this clock has returned.
    latest: ShardTime,
    /// Shard time at `anchor_mono_ns`.
    anchor: ShardTime,
    /// The node's monotonic clock at `anchor`.
    anchor_mono_ns: i64,
}

/// Records when and how this process received a shard's latest stamp.
#[derive(Clone, Copy, Debug)]
pub struct ArrivalWitness {
    /// When the stamp arrived.
    pub at: ClockReading,
    /// True if this stamp or an earlier one came directly from the leader that created it, which proves that the
    /// process was running then. A stamp relayed by a later leader can be of any age.
    pub was_there: bool,
    /// When the process started to observe the shard.
    pub since: ClockReading,
}

impl ArrivalWitness {
    /// Inherits `was_there` from an earlier observation of the same process, which has been running ever since.
    #[must_use]
    pub fn after(self, before: Option<Self>) -> Self {
        Self { was_there: self.was_there || before.is_some_and(|before| before.was_there), ..self }
    }
}

impl ShardClock {
    /// Starts the clock of a new shard at the current Unix time.
    pub fn start(now: ClockReading) -> Self {
        Self::anchored(ShardTime::from_nanos(now.wall_ns), now.mono_ns)
    }

    /// Continues from the last `stamp` after this process, or the whole cluster, was down.
    ///
    /// The downtime is measured on the monotonic clock, or on the wall clock after a reboot. It is never negative.
    pub fn resume(stamp: Stamp, now: ClockReading) -> Self {
        let downtime_ns = if stamp.reading.boot == now.boot {
            now.mono_ns.saturating_sub(stamp.reading.mono_ns)
        } else {
            now.wall_ns.saturating_sub(stamp.reading.wall_ns)
        };
        let resumed = stamp.at.plus(downtime_ns.max(0));
        debug_assert!(resumed >= stamp.at, "shard clock resumed before its last stamp");
        Self::anchored(resumed, now.mono_ns)
    }

    /// Continues from a `stamp` that this process received at monotonic time `seen_mono_ns`. The transit time is not
    /// counted, so the clock can be late but never early.
    pub fn seen(stamp: Stamp, seen_mono_ns: i64) -> Self {
        Self::anchored(stamp.at, seen_mono_ns)
    }

    /// Continues from `stamp` by the locally observed time, which is a lower bound on the elapsed time.
    ///
    /// Returns `None` unless this machine created the stamp since its last boot, or this process was running at that
    /// time.
    pub fn witnessed(stamp: Stamp, seen: Option<ArrivalWitness>, now: ClockReading) -> Option<Self> {
        if stamp.reading.boot == now.boot {
            return Some(Self::resume(stamp, now));
        }
        let was_there = |seen: &ArrivalWitness| seen.was_there || seen.since.wall_ns < stamp.reading.wall_ns;
        let seen = seen.filter(was_there)?;
        if Planted::OldPauseCountedAgain.is_made() {
            let paused_ns = (now.wall_ns - seen.since.wall_ns) - (now.mono_ns - seen.since.mono_ns);
            return Some(Self::seen(stamp, seen.at.mono_ns - paused_ns.clamp(0, 5_000_000_000)));
        }
        Some(Self::seen(stamp, seen.at.mono_ns))
    }

    /// Catches up with another node's stamp, which this node received at monotonic time `seen_mono_ns`.
    pub fn follow(&mut self, stamp: Stamp, seen_mono_ns: i64) {
        if stamp.at > self.at(seen_mono_ns) {
            self.anchor = stamp.at;
            self.anchor_mono_ns = seen_mono_ns;
        }
        debug_assert!(self.at(seen_mono_ns) >= stamp.at, "the clock is behind a stamp that it follows");
    }

    /// Returns the current shard time, which never decreases.
    pub fn now(&mut self, mono_ns: i64) -> ShardTime {
        let now = self.at(mono_ns);
        assert!(now >= self.latest, "the shard's clock went back from {} to {now}", self.latest);
        self.latest = now;
        now
    }

    fn at(&self, mono_ns: i64) -> ShardTime {
        self.anchor.plus(mono_ns.saturating_sub(self.anchor_mono_ns)).max(self.latest)
    }

    fn anchored(anchor: ShardTime, anchor_mono_ns: i64) -> Self {
        Self { latest: anchor, anchor, anchor_mono_ns }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(mono_ns: i64, wall_ns: i64, boot: u128) -> ClockReading {
        ClockReading { mono_ns, wall_ns, boot }
    }

    #[test]
    fn a_wall_clock_before_1970_shows_no_time() {
        assert_eq!([-1, 5].map(|wall_ns| reading(9, wall_ns, 1).since_epoch().as_nanos()), [0, 5]);
    }

    #[test]
    fn resuming_adds_the_downtime_and_never_goes_back() {
        let stamp = Stamp { at: ShardTime::from_nanos(1_000), reading: reading(500, 9_000, 1) };
        let cases = [
            ("same boot: monotonic, whatever the wall says", reading(700, 1, 1), 1_200),
            ("rebooted: wall time", reading(5, 9_400, 2), 1_400),
            ("rebooted, wall stepped back: stands still", reading(5, 100, 2), 1_000),
            ("extremes saturate", reading(5, i64::MAX, 2), i64::MAX - 8_000),
        ];
        for (claim, now, expected) in cases {
            assert_eq!(ShardClock::resume(stamp, now).now(now.mono_ns).nanos(), expected, "{claim}");
        }
    }

    #[test]
    fn elapsed_time_counts_only_if_this_process_or_machine_observed_it() {
        let stamp = Stamp { at: ShardTime::from_nanos(1_000), reading: reading(100, 5_000, 1) };
        let seen = |was_there, wall_ns| {
            Some(ArrivalWitness { at: reading(50, 0, 2), was_there, since: reading(1, wall_ns, 2) })
        };

        let cases = [
            ("the machine has not booted since", None, reading(400, 0, 1), Some(1_300)),
            ("this process saw the stamp", seen(true, 9_000), reading(90, 99_999, 2), Some(1_040)),
            (
                "it was sent the stamp later, and was there before it",
                seen(false, 4_999),
                reading(90, 99_999, 2),
                Some(1_040),
            ),
            ("it was sent the stamp later, and was started after it", seen(false, 5_000), reading(90, 99_999, 2), None),
            ("nobody here did", None, reading(90, 99_999, 2), None),
        ];
        for (claim, seen, now, expected) in cases {
            let clock = ShardClock::witnessed(stamp, seen, now);
            assert_eq!(clock.map(|mut clock| clock.now(now.mono_ns).nanos()), expected, "{claim}");
        }
    }

    #[test]
    fn a_followed_stamp_moves_the_clock_forward_only() {
        let mut clock = ShardClock::start(reading(0, 1_000, 1));
        let stamp = |at| Stamp { at: ShardTime::from_nanos(at), reading: ClockReading::default() };
        clock.follow(stamp(5_000), 10);
        assert_eq!(clock.now(20).nanos(), 5_010);
        clock.follow(stamp(2_000), 30);
        assert_eq!(clock.now(30).nanos(), 5_020);
        assert_eq!(clock.now(0).nanos(), 5_020, "a monotonic clock that misbehaves does not turn time back");
    }
}
