//! Pauses between log entries while requests keep waiting for them, so that each entry carries more.

use tollgate_limiter::ShardTime;

/// The pressure from which the shard pauses, and its maximum.
const PAUSING_PRESSURE: u8 = 16;
const MAX_PRESSURE: u8 = 24;

/// After this long without a commit, the pressure starts again from 0.
const IDLE_NS: i64 = 250_000_000;

/// Timers cannot keep a shorter pause than the minimum.
const MIN_PAUSE_NS: i64 = 1_000_000;
const MAX_PAUSE_NS: i64 = 5_000_000;

/// A pause takes at most this fraction of a request's deadline.
const PAUSES_PER_DEADLINE: i64 = 20;

#[derive(Debug, Default)]
pub(crate) struct Linger {
    /// Rises with each commit that leaves requests waiting for the next, and falls with each that leaves none.
    pressure: u8,
    last_commit: Option<ShardTime>,
    until: Option<ShardTime>,
}

impl Linger {
    /// Records a commit. Under pressure, starts a pause as long as the commit took, within the bounds above.
    pub(crate) fn committed(&mut self, now: ShardTime, took_ns: i64, deadline_ns: i64, has_waiters: bool) {
        if self.last_commit.replace(now).is_some_and(|last| now.since(last) > IDLE_NS) {
            self.pressure = 0;
        }
        self.pressure = if has_waiters { MAX_PRESSURE.min(self.pressure + 1) } else { self.pressure.saturating_sub(1) };
        let pause_ns = took_ns.min(MAX_PAUSE_NS).min(deadline_ns / PAUSES_PER_DEADLINE);

        // A request can wait for two commits. If those come close to its deadline, it has no time to spare.
        let is_useful = pause_ns >= MIN_PAUSE_NS && took_ns <= deadline_ns / 4;
        self.until = (self.pressure >= PAUSING_PRESSURE && is_useful).then(|| now.plus(pause_ns));
    }

    /// Returns the end of the current pause, if there is one.
    pub(crate) fn until(&self, now: ShardTime) -> Option<ShardTime> {
        self.until.filter(|until| now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: i64 = 1_000_000;

    /// The pause after a series of commits, of which each `w` leaves waiters.
    fn pause_ms(commits: &str, took_ns: i64, deadline_ns: i64) -> Option<i64> {
        let (mut linger, now) = (Linger::default(), ShardTime::from_nanos(0));
        commits.chars().for_each(|commit| linger.committed(now, took_ns, deadline_ns, commit == 'w'));
        linger.until(now).map(|until| until.since(now) / MS)
    }

    #[test]
    fn only_sustained_waiting_causes_a_pause() {
        let after_load = |calm| "w".repeat(300) + &".".repeat(calm);
        let series = ["w".repeat(15), "w".repeat(16), ".w".repeat(300), after_load(8), after_load(9)];
        assert_eq!(series.map(|commits| pause_ms(&commits, 2 * MS, 100 * MS)), [None, Some(2), None, Some(2), None]);
    }

    #[test]
    fn an_idle_period_ends_the_pressure() {
        for (later_ns, pauses) in [(IDLE_NS, true), (IDLE_NS + 1, false)] {
            let (mut linger, later) = (Linger::default(), ShardTime::from_nanos(later_ns));
            (0..30).for_each(|_| linger.committed(ShardTime::from_nanos(0), MS, 100 * MS, true));
            linger.committed(later, MS, 100 * MS, true);
            assert_eq!(linger.until(later).is_some(), pauses);
        }
    }

    #[test]
    fn a_pause_is_bounded_by_the_commit_and_the_deadline() {
        for (took_ns, deadline_ms, expected) in [
            (MS - 1, 100, None),
            (MS, 100, Some(1)),
            (9 * MS, 60, Some(3)),
            (50 * MS, 200, Some(5)),
            (51 * MS, 200, None),
        ] {
            assert_eq!(pause_ms(&"w".repeat(16), took_ns, deadline_ms * MS), expected, "{took_ns}");
        }
    }
}
