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
const GRACE_PERIOD: Duration = Duration::from_millis(900);

/// How long heartbeats stay suspended. This is longer than an election takes.
const SUSPENSION_PERIOD: Duration = Duration::from_millis(1_500);

/// How long heartbeats resume between suspensions. A reachable quorum needs only a few heartbeats to respond.
const PROBE_PERIOD: Duration = Duration::from_millis(400);

/// Tracks whether a group's leader has suspended its heartbeats.
#[derive(Default)]
pub(crate) struct CheckQuorum {
    /// The leadership that is held, and when it was first seen.
    leading_since: Mutex<Option<(LeaderId, Instant)>>,
    is_suspended: AtomicBool,
    /// When a quorum last elected or acknowledged this leader.
    confirmed: Mutex<Option<Instant>>,
}

impl CheckQuorum {
    /// Updates and returns whether heartbeats are suspended. `acked` is the time of the last quorum acknowledgement.
    pub(crate) fn update(&self, leadership: Option<LeaderId>, acked: Option<Instant>, now: Instant) -> bool {
        let mut leading_since = self.leading_since.lock();
        let is_suspended = leadership.is_some_and(|leadership| {
            let began = leading_since.filter(|(known, _)| *known == leadership).map_or(now, |(_, began)| began);
            *leading_since = Some((leadership, began));
            let confirmed = acked.unwrap_or(began).max(began);
            *self.confirmed.lock() = Some(confirmed);
            let without_quorum = now.saturating_duration_since(confirmed);
            let overdue = without_quorum.saturating_sub(GRACE_PERIOD);
            !overdue.is_zero()
                && overdue.as_millis() % (SUSPENSION_PERIOD + PROBE_PERIOD).as_millis() < SUSPENSION_PERIOD.as_millis()
        });
        self.is_suspended.store(is_suspended, Ordering::Relaxed);
        is_suspended
    }

    /// Forgets the time without a quorum, because the leader has sent no heartbeats that one could acknowledge.
    pub(crate) fn reset(&self) {
        *self.leading_since.lock() = None;
        self.is_suspended.store(false, Ordering::Relaxed);
    }

    /// Returns whether a quorum has elected or acknowledged this leader since `instant`.
    pub(crate) fn is_confirmed_since(&self, instant: Instant) -> bool {
        *self.confirmed.lock() >= Some(instant)
    }

    /// Returns whether heartbeats are suspended.
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::leadership;

    #[test]
    fn a_leader_without_a_quorum_alternates_between_suspension_and_probing() {
        let check_quorum = CheckQuorum::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let cases = [
            ("just elected", Some(1), None, 0, false),
            ("within the grace period", Some(1), None, 900, false),
            ("after the grace period", Some(1), None, 901, true),
            ("acknowledged", Some(1), Some(1_000), 1_500, false),
            ("acknowledgements have stopped", Some(1), Some(1_000), 1_901, true),
            ("end of the suspension", Some(1), Some(1_000), 3_399, true),
            ("start of the probe", Some(1), Some(1_000), 3_400, false),
            ("end of the probe", Some(1), Some(1_000), 3_799, false),
            ("the probe has failed", Some(1), Some(1_000), 3_800, true),
            ("deposed", None, None, 4_000, false),
            ("elected again", Some(2), None, 5_000, false),
            ("an earlier leadership's acknowledgement is ignored", Some(2), Some(1_000), 5_500, false),
            ("this leadership has no acknowledgement", Some(2), None, 5_901, true),
        ];
        for (claim, term, acked, now, expected) in cases {
            let is_suspended = check_quorum.update(term.map(|term| leadership(term, 1)), acked.map(at), at(now));
            assert_eq!((is_suspended, check_quorum.is_suspended()), (expected, expected), "{claim}");
        }
    }
}
