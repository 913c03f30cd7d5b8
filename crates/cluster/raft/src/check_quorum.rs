//! Suspends the heartbeats of a leader that has lost its quorum, so that its followers can elect a new leader.
//!
//! The leader periodically resumes heartbeats, because it may have the longest log and be the only electable node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::LeaderId;

/// How long a leader continues without a quorum. This exceeds the election timeout, so it does not penalize a leader
/// that only pauses briefly.
const PATIENCE: Duration = Duration::from_millis(900);

/// How long heartbeats stay suspended. This is longer than an election takes.
const QUIET: Duration = Duration::from_millis(1_500);

/// How long heartbeats resume between suspensions. A reachable quorum needs only a few heartbeats to respond.
const PROBE: Duration = Duration::from_millis(400);

/// Tracks whether a group's leader has suspended its heartbeats.
#[derive(Default)]
pub(crate) struct CheckQuorum {
    /// The leadership that is held, and when it was first seen.
    since: Mutex<Option<(LeaderId, Instant)>>,
    is_silent: AtomicBool,
    /// When a quorum last elected or acknowledged this leader.
    confirmed: Mutex<Option<Instant>>,
}

impl CheckQuorum {
    /// Updates and returns whether heartbeats are suspended. `acked` is the time of the last quorum acknowledgement.
    pub(crate) fn is_due(&self, leadership: Option<LeaderId>, acked: Option<Instant>, now: Instant) -> bool {
        let mut since = self.since.lock();
        let is_silent = leadership.is_some_and(|leadership| {
            let began = since.filter(|(known, _)| *known == leadership).map_or(now, |(_, began)| began);
            *since = Some((leadership, began));
            let confirmed = acked.unwrap_or(began).max(began);
            *self.confirmed.lock() = Some(confirmed);
            let alone = now.saturating_duration_since(confirmed);
            let over = alone.saturating_sub(PATIENCE);
            !over.is_zero() && over.as_millis() % (QUIET + PROBE).as_millis() < QUIET.as_millis()
        });
        self.is_silent.store(is_silent, Ordering::Relaxed);
        is_silent
    }

    /// Forgets the time without a quorum, because the leader has sent no heartbeats that one could acknowledge.
    pub(crate) fn reset(&self) {
        *self.since.lock() = None;
        self.is_silent.store(false, Ordering::Relaxed);
    }

    /// Returns whether a quorum has elected or acknowledged this leader since `instant`.
    pub(crate) fn is_confirmed_since(&self, instant: Instant) -> bool {
        *self.confirmed.lock() >= Some(instant)
    }

    /// Returns whether heartbeats are suspended.
    pub(crate) fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::leadership;

    #[test]
    fn a_leader_is_silent_when_no_quorum_has_answered_for_long() {
        let check_quorum = CheckQuorum::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let cases = [
            ("it has just begun", Some(1), None, 0, false),
            ("no answer yet", Some(1), None, 900, false),
            ("no answer for long", Some(1), None, 901, true),
            ("answered", Some(1), Some(1_000), 1_500, false),
            ("and then no more", Some(1), Some(1_000), 1_901, true),
            ("still", Some(1), Some(1_000), 3_399, true),
            ("it tries again", Some(1), Some(1_000), 3_400, false),
            ("for a while", Some(1), Some(1_000), 3_799, false),
            ("nobody has answered", Some(1), Some(1_000), 3_800, true),
            ("it leads no longer", None, None, 4_000, false),
            ("it leads anew", Some(2), None, 5_000, false),
            ("an answer to an earlier leadership counts for nothing", Some(2), Some(1_000), 5_500, false),
            ("and this one has none", Some(2), None, 5_901, true),
        ];
        for (claim, term, acked, now, expected) in cases {
            let due = check_quorum.is_due(term.map(|term| leadership(term, 1)), acked.map(at), at(now));
            assert_eq!((due, check_quorum.is_silent()), (expected, expected), "{claim}");
        }
    }
}
