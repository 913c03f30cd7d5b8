//! The state machine of a single alert: quiet, pending or firing, with flap detection.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::Rule;

/// An alert flaps if it fires this often within [`FLAPS_WITHIN_MS`]. Further transitions are not reported until it has
/// been stable for that long.
pub(crate) const FLAPS: usize = 4;
pub(crate) const FLAPS_WITHIN_MS: i64 = 15 * 60_000;

/// The state of one alert. Times are milliseconds on the caller's monotonic clock.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Watch {
    state: State,
    /// Times at which the alert fired within the last [`FLAPS_WITHIN_MS`].
    fired_ms: VecDeque<i64>,
    /// When the alert last fired or resolved.
    changed_ms: i64,
    flaps: bool,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
enum State {
    /// The value does not exceed the threshold.
    #[default]
    Quiet,
    /// The value exceeds the threshold, but not yet for long enough.
    Pending { since_ms: i64 },
    /// The alert is firing. `cleared_ms` is when the value fell to the `clear` threshold.
    Firing { cleared_ms: Option<i64> },
}

/// A state change that receivers are notified of.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Change {
    /// The alert started firing.
    Fired,
    /// The alert resolved.
    Resolved,
    /// The alert started flapping. Transitions are not reported until it is stable.
    Flaps,
}

impl Watch {
    /// True if the alert is firing or flapping.
    #[must_use]
    pub fn fires(&self) -> bool {
        self.flaps || matches!(self.state, State::Firing { .. })
    }

    /// True if the alert is flapping.
    #[must_use]
    pub fn flaps(&self) -> bool {
        self.flaps
    }

    /// True if the alert is quiet and has not fired recently, so its state can be discarded.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.state == State::Quiet && !self.flaps && self.fired_ms.is_empty()
    }

    /// Resumes the watch in a new evaluator. Restarts the flap timer, because changes during the gap are unknown.
    #[must_use]
    pub(crate) fn gone_on_with(self, now_ms: i64) -> Self {
        let changed_ms = if self.flaps { self.changed_ms.max(now_ms) } else { self.changed_ms };
        Self { changed_ms, ..self }
    }

    /// Evaluates a value and returns any change to report. A missing value changes nothing.
    ///
    /// The alert fires once the value has stayed above `fire` for `fires_after_ms`. It resolves once the value has
    /// stayed at or below `clear` for `keep_firing_for_ms`.
    pub fn look(&mut self, now_ms: i64, value: Option<f64>, rule: &Rule) -> Option<Change> {
        let value = value.filter(|value| !value.is_nan())?;
        let fired = self.fires_steadily();

        // A value between the two thresholds neither fires nor clears.
        self.state = match self.state {
            State::Quiet if value > rule.fire => Self::begun(now_ms, now_ms, rule),
            State::Pending { since_ms } if value > rule.fire => Self::begun(since_ms, now_ms, rule),
            State::Quiet | State::Pending { .. } => State::Quiet,
            State::Firing { cleared_ms } if value <= rule.clear => {
                let cleared_ms = cleared_ms.unwrap_or(now_ms);
                let is_over = now_ms.saturating_sub(cleared_ms) >= rule.keep_firing_for_ms;
                if is_over { State::Quiet } else { State::Firing { cleared_ms: Some(cleared_ms) } }
            }
            State::Firing { .. } => State::Firing { cleared_ms: None },
        };

        let change = self.told(fired, now_ms);
        debug_assert!(change != Some(Change::Fired) || self.fires(), "inactive alert reported as fired");
        debug_assert!(change != Some(Change::Resolved) || !self.fires(), "firing alert reported as resolved");
        change
    }

    fn begun(since_ms: i64, now_ms: i64, rule: &Rule) -> State {
        let is_long_enough = now_ms.saturating_sub(since_ms) >= rule.fires_after_ms;
        if is_long_enough { State::Firing { cleared_ms: None } } else { State::Pending { since_ms } }
    }

    fn fires_steadily(&self) -> bool {
        matches!(self.state, State::Firing { .. })
    }

    /// Returns the change to report. `fired` is whether the alert was firing before this evaluation.
    fn told(&mut self, fired: bool, now_ms: i64) -> Option<Change> {
        let fires = self.fires_steadily();
        while self.fired_ms.front().is_some_and(|first| now_ms.saturating_sub(*first) >= FLAPS_WITHIN_MS) {
            self.fired_ms.pop_front();
        }

        if fires != fired {
            self.changed_ms = now_ms;
        }

        if fires && !fired {
            self.fired_ms.push_back(now_ms);
        }

        // Flapping ends once the alert has been stable for a whole detection window.
        if self.flaps {
            let is_steady = now_ms.saturating_sub(self.changed_ms) >= FLAPS_WITHIN_MS;
            self.flaps = !is_steady;
            return is_steady.then_some(if fires { Change::Fired } else { Change::Resolved });
        }

        match (fired, fires) {
            (false, true) if self.fired_ms.len() >= FLAPS => {
                self.flaps = true;
                Some(Change::Flaps)
            }
            (false, true) => Some(Change::Fired),
            (true, false) => Some(Change::Resolved),
            (true, true) | (false, false) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Severity, Signal};

    /// A rule that fires above 5 after 30 s, and is over at or below 3 after 20 s.
    fn rule() -> Rule {
        Rule {
            name: "busy".to_owned(),
            signal: Signal::ErrorRate,
            fire: 5.0,
            clear: 3.0,
            fires_after_ms: 30_000,
            keep_firing_for_ms: 20_000,
            severity: Severity::Error,
            receivers: Vec::new(),
        }
    }

    /// The changes that a series makes, each with the second in which it does: one value every ten seconds, `-` for one that is missing.
    fn changes(rule: &Rule, series: &str) -> String {
        let mut watch = Watch::default();
        let looks = series.split_whitespace().enumerate().filter_map(|(index, value)| {
            let now_ms = index as i64 * 10_000;
            let change = watch.look(now_ms, value.parse().ok(), rule)?;
            Some(format!("{}:{change:?}", now_ms / 1_000))
        });
        looks.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn fires_when_above_for_long_enough_and_is_over_when_clear_for_long_enough() {
        let cases = [
            ("never above", "0 5 5 5 5 5", ""),
            ("above, but not for long enough", "9 9 9 0 9 9 9 0", ""),
            ("above for long enough", "9 9 9 9", "30:Fired"),
            ("told once", "9 9 9 9 9 9 9 9", "30:Fired"),
            ("neither above nor clear", "9 9 9 9 4 4 4 4 4", "30:Fired"),
            ("clear, but not for long enough", "9 9 9 9 0 0 4 0 0 4", "30:Fired"),
            ("clear for long enough", "9 9 9 9 0 0 0", "30:Fired 60:Resolved"),
            ("at the bounds", "5.1 5.1 5.1 5.1 3 3 3", "30:Fired 60:Resolved"),
            ("missing values change nothing", "9 - 9 9 - - - - - - 0 - 0", "30:Fired 120:Resolved"),
            ("missing from the beginning", "- - - - -", ""),
            ("no number", "NaN NaN NaN NaN NaN", ""),
            ("infinite", "inf inf inf inf -inf -inf -inf", "30:Fired 60:Resolved"),
        ];
        for (claim, series, expected) in cases {
            assert_eq!(changes(&rule(), series), expected, "{claim}");
        }
    }

    #[test]
    fn what_goes_on_and_off_is_told_of_once_until_it_is_steady() {
        let rule = Rule { fires_after_ms: 0, keep_firing_for_ms: 0, ..rule() };
        let steady = |value: &str| [value; 91].join(" ");
        let begins = "0:Fired 10:Resolved 20:Fired 30:Resolved 40:Fired 50:Resolved 60:Flaps";
        let flapping = "9 0 9 0 9 0 9 0 9 0 9";
        assert_eq!(changes(&rule, flapping), begins);
        assert_eq!(changes(&rule, &format!("{flapping} {}", steady("9"))), format!("{begins} 1000:Fired"));
        assert_eq!(changes(&rule, &format!("{flapping} {}", steady("0"))), format!("{begins} 1010:Resolved"));
        let slow = ["9", &["0"; 50].join(" ")].join(" ");
        let slowly = [slow.as_str(); 4].join(" ");
        assert!(!changes(&rule, &slowly).contains("Flaps"), "four times in half an hour");
    }
}
