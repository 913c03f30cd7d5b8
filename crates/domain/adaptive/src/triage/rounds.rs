//! Counts calls in rounds, so that concurrent calls weigh as much as one call of a sequential caller.

use std::time::Duration;

/// A count of rounds. A call begins a round if it started after the first call of the previous round ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rounds {
    pub(super) count: u64,
    since: Duration,
}

impl Rounds {
    /// Creates a count that ignores the calls that started before `since`.
    pub(super) fn since(since: Duration) -> Self {
        Self { count: 0, since }
    }

    /// Records a call that ended at `now`. Returns true if it begins a round.
    pub(super) fn advance(&mut self, started: Duration, now: Duration) -> bool {
        let is_new = started >= self.since;
        if is_new {
            *self = Self { count: self.count + 1, since: now };
        }
        is_new
    }
}
