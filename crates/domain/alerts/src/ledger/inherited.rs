//! Tracks the delivery attempts that a new leader of the metadata group inherits.

use std::collections::BTreeMap;

use super::{Ledger, Waiting};

/// Attempts by earlier leaders that have no receipt. Related messages must wait until these attempts have timed out.
///
/// A leader creates this at takeover. All claims precede the takeover, so it needs to trust only its own clock.
#[derive(Clone, Debug, Default)]
pub struct InheritedAttempts {
    /// Attempt numbers by message ID.
    claimed: BTreeMap<u64, u32>,
    until_ms: i64,
}

impl InheritedAttempts {
    /// Collects the attempts in flight at a takeover at `now_ms`. `longest_ms` is an attempt's maximum duration,
    /// including network delay.
    #[must_use]
    pub fn of(ledger: &Ledger, now_ms: i64, longest_ms: i64) -> Self {
        let claimed = ledger.outbox.iter().filter(|(_, waiting)| waiting.is_under_way);
        let claimed = claimed.map(|(number, waiting)| (*number, waiting.attempts)).collect();
        Self { claimed, until_ms: now_ms.saturating_add(longest_ms) }
    }

    /// True if the message's inherited attempt may still be in flight at `now_ms`.
    pub(super) fn may_arrive(&self, message: u64, waiting: &Waiting, now_ms: i64) -> bool {
        now_ms < self.until_ms && self.claimed.get(&message) == Some(&waiting.attempts)
    }
}
