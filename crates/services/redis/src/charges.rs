//! Deduplicates overlapping reads of legacy requests, so that each request is charged once.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::seconds::Seconds;

/// Length of a slot, in microseconds. Counting per slot avoids storing each request.
pub(crate) const SLOT_US: i64 = 100_000;

/// One endpoint's legacy requests, counted by slot.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Charges(BTreeMap<i64, u64>);

impl Charges {
    /// Returns how many requests are not yet charged, and marks them as charged. `scores_us` holds the timestamps of
    /// all legacy requests in the range read. Later reads must not start before `oldest_us`.
    pub(crate) fn next(&mut self, scores_us: impl IntoIterator<Item = i64>, oldest_us: i64) -> u64 {
        self.expire(oldest_us);
        let seen = Self::of(scores_us);
        let units = seen.beyond(self).total();
        self.include(&seen);
        units
    }

    /// Counts requests by their times, in Unix microseconds.
    pub(crate) fn of(scores_us: impl IntoIterator<Item = i64>) -> Self {
        let mut seen = Self::default();
        scores_us.into_iter().for_each(|at_us| *seen.0.entry(at_us.div_euclid(SLOT_US)).or_default() += 1);
        seen
    }

    /// Returns the requests that `charged` lacks.
    pub(crate) fn beyond(&self, charged: &Self) -> Seconds {
        let mut seconds = Seconds::default();
        for (slot, count) in &self.0 {
            let before = charged.0.get(slot).copied().unwrap_or(0);
            seconds.add(slot.div_euclid(1_000_000 / SLOT_US), count.saturating_sub(before));
        }
        seconds
    }

    /// Adds the requests that only `other` has.
    pub(crate) fn include(&mut self, other: &Self) {
        for (slot, count) in &other.0 {
            // A count can shrink: a read may cover only part of the oldest slot, and a full set drops members.
            let own = self.0.entry(*slot).or_default();
            *own = (*own).max(*count);
        }
    }

    /// Drops the slots that end before `oldest_us`.
    pub(crate) fn expire(&mut self, oldest_us: i64) {
        self.0.retain(|slot, _| *slot >= oldest_us.div_euclid(SLOT_US));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_of_others_is_charged_once() {
        let mut charges = Charges::default();
        for (scores_ms, from_ms, expected, claim) in [
            (&[][..], 0, 0, "nobody asks"),
            (&[10, 20, 150], 0, 3, "all are new"),
            (&[10, 20, 150], 0, 0, "none is new"),
            (&[10, 20, 30, 150, 190, 210], 0, 3, "some are late"),
            (&[190, 210], 180, 0, "a slot of which a part is read"),
        ] {
            let found = charges.next(scores_ms.iter().map(|at_ms| at_ms * 1_000), from_ms * 1_000);
            assert_eq!(found, expected, "{claim}");
        }
    }
}
