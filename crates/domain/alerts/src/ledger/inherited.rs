//! Attempts to send that a leader of group 0 inherits.

use std::collections::BTreeMap;

use super::{Ledger, Waiting};

/// Attempts of earlier leaders of which the ledger does not know what became: until each has certainly ended, its message may still
/// arrive, and nothing about the same may be sent.
///
/// A leader makes this when it begins, by its own clock: what was claimed was claimed before that, so no other clock is believed.
#[derive(Clone, Debug, Default)]
pub struct InheritedAttempts {
    /// By the number of the message.
    claimed: BTreeMap<u64, u32>,
    until_ms: i64,
}

impl InheritedAttempts {
    /// The attempts that are under way in `ledger` for a leader that begins at `now_ms`; one lasts `longest_ms` at most, the time included
    /// in which its packets may be on their way.
    #[must_use]
    pub fn of(ledger: &Ledger, now_ms: i64, longest_ms: i64) -> Self {
        let claimed = ledger.outbox.iter().filter(|(_, waiting)| waiting.is_under_way);
        let claimed = claimed.map(|(number, waiting)| (*number, waiting.attempts)).collect();
        Self { claimed, until_ms: now_ms.saturating_add(longest_ms) }
    }

    /// True if the last attempt to send a message, known by its number, may not have ended at `now_ms`.
    pub(super) fn may_arrive(&self, message: u64, waiting: &Waiting, now_ms: i64) -> bool {
        now_ms < self.until_ms && self.claimed.get(&message) == Some(&waiting.attempts)
    }
}
