//! Counts upstream calls and failures over a sliding 15-minute window.

use std::ops::AddAssign;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Findings;

/// Length of a slot.
const SLOT: Duration = Duration::from_secs(10);

/// Slots in a quarter of an hour.
const SLOTS: usize = 90;

/// Call counts. Upstream errors, timeouts and connection resets are failures; rate limit rejections are not.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Calls {
    /// Completed calls, including failed ones.
    pub made: u64,
    /// Calls that failed.
    pub failed: u64,
}

impl Calls {
    /// Returns the fraction of calls that failed, or 0 if there were no calls.
    pub fn error_rate(&self) -> f64 {
        debug_assert!(self.failed <= self.made, "{self:?}");
        if self.made == 0 { 0.0 } else { self.failed as f64 / self.made as f64 }
    }
}

impl AddAssign for Calls {
    fn add_assign(&mut self, other: Self) {
        self.made = self.made.saturating_add(other.made);
        self.failed = self.failed.saturating_add(other.failed);
    }
}

/// Call counts of the last 15 minutes, at a resolution of ten seconds.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct CallWindow {
    /// Index of the latest slot, counted from the clock's epoch.
    latest: u64,
    /// Non-empty slots and their indices, oldest first.
    slots: Vec<(u64, Calls)>,
}

impl CallWindow {
    /// Records a completed call.
    pub fn count(&mut self, has_failed: bool, now: Duration) {
        self.advance(now);
        if self.slots.last().is_none_or(|(slot, _)| *slot != self.latest) {
            self.slots.push((self.latest, Calls::default()));
        }
        if let Some((_, calls)) = self.slots.last_mut() {
            *calls += Calls { made: 1, failed: u64::from(has_failed) };
        }
        debug_assert!(self.slots.len() <= SLOTS, "{} slots", self.slots.len());
    }

    /// Removes a failed call that was recorded at `at`, unless it has left the window.
    pub(crate) fn retract_failure(&mut self, at: Duration) {
        let is_in_window = slot_of(at) + SLOTS as u64 > self.latest;
        let found = self.slots.iter_mut().find(|(slot, calls)| *slot >= slot_of(at) && calls.failed > 0);
        if let Some((_, calls)) = found.filter(|_| is_in_window) {
            *calls = Calls { made: calls.made - 1, failed: calls.failed - 1 };
        }
    }

    /// Applies a lane's findings about the failures that affect the mode.
    pub fn apply(&mut self, findings: &Findings) {
        for failure in findings.counted.iter().filter(|failure| failure.affects_mode) {
            self.count(true, failure.at);
        }
        for failure in findings.excused.iter().filter(|failure| failure.affects_mode) {
            self.retract_failure(failure.at);
        }
    }

    /// Returns the calls completed within the last `span`. The window retains 15 minutes.
    pub fn within(&self, span: Duration, now: Duration) -> Calls {
        let slots = span.as_millis().div_ceil(SLOT.as_millis());
        let is_within = |slot: u64| u128::from(slot_of(now).saturating_sub(slot)) < slots;
        let mut sum = Calls::default();
        self.slots.iter().filter(|(slot, _)| is_within(*slot)).for_each(|(_, calls)| sum += *calls);
        sum
    }

    /// Merges another window that uses the same clock.
    pub fn add(&mut self, other: &Self) {
        for (slot, calls) in &other.slots {
            match self.slots.binary_search_by_key(slot, |(slot, _)| *slot) {
                Ok(place) => self.slots[place].1 += *calls,
                Err(place) => self.slots.insert(place, (*slot, *calls)),
            }
        }
        self.latest = self.latest.max(other.latest);
    }

    /// Converts the window to another clock, which reads `there` when this window's clock reads `here`.
    #[must_use]
    pub fn moved(&self, here: Duration, there: Duration) -> Self {
        let (here, there) = (slot_of(here), slot_of(there));
        let slots = self.slots.iter().filter_map(|(slot, calls)| {
            let age = here.checked_sub(*slot)?;
            Some((there.checked_sub(age)?, *calls))
        });
        Self { latest: there, slots: slots.collect() }
    }

    /// Advances the window. A timestamp in the past counts toward the latest slot.
    fn advance(&mut self, now: Duration) {
        self.latest = self.latest.max(slot_of(now));
        let oldest = (self.latest + 1).saturating_sub(SLOTS as u64);
        self.slots.retain(|(slot, _)| *slot >= oldest);
    }
}

fn slot_of(time: Duration) -> u64 {
    time.as_secs() / SLOT.as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn calls_are_known_for_a_quarter_of_an_hour() {
        let mut window = CallWindow::default();
        for (second, has_failed) in [(0, true), (5, false), (100, true), (899, false), (1_000, true)] {
            window.count(has_failed, at(second));
        }
        for (span, now, made, failed) in
            [(900, 1_000, 2, 1), (60, 1_000, 1, 1), (900, 1_899, 1, 1), (900, 3_000, 0, 0), (u64::MAX, 1_000, 2, 1)]
        {
            let calls = window.within(at(span), at(now));
            assert_eq!(calls, Calls { made, failed }, "the last {span} s at {now}");
        }
    }

    #[test]
    fn a_retraction_removes_only_its_own_failure() {
        let mut window = CallWindow::default();
        [0, 500, 1_000].into_iter().for_each(|second| window.count(true, at(second)));
        window.retract_failure(at(0));
        assert_eq!(window.within(at(900), at(1_000)), Calls { made: 2, failed: 2 });
        window.retract_failure(at(500));
        assert_eq!(window.within(at(900), at(1_000)), window.within(at(10), at(1_000)));
    }

    #[test]
    fn a_clock_that_goes_back_loses_nothing() {
        let mut window = CallWindow::default();
        window.count(true, at(1_000));
        window.count(true, at(10));
        assert_eq!(window.within(at(60), at(1_000)), Calls { made: 2, failed: 2 });
    }

    #[test]
    fn calls_keep_their_ages_by_another_clock() {
        let mut window = CallWindow::default();
        window.count(true, at(100));
        window.count(false, at(200));
        let there = window.moved(at(200), at(5_000));
        assert_eq!(there.within(at(60), at(5_000)), Calls { made: 1, failed: 0 });
        assert_eq!(there.within(at(200), at(5_000)), Calls { made: 2, failed: 1 });
    }
}
