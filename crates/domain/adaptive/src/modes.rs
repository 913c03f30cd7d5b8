//! Operating modes, which reduce a cluster's traffic while its upstreams fail.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{CallWindow, Calls};

/// The operating mode of a cluster.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Mode {
    /// Limits and batch sizes apply as configured.
    #[default]
    Normal,
    /// Adaptive limits, batch sizes and retries are reduced.
    Reduced,
    /// Adaptive limits, batch sizes and retries are cut to a minimum.
    Emergency,
}

/// Maximum items per call in emergency mode.
const EMERGENCY_SIZE: u32 = 10;

impl Mode {
    /// Reduces a call size or concurrency according to the mode.
    pub fn cap(self, size: u32) -> u32 {
        match self {
            Self::Normal => size,
            Self::Reduced => (size / 2).max(1),
            Self::Emergency => size.min(EMERGENCY_SIZE),
        }
    }
}

/// Thresholds for entering a mode. Reaching either one is enough.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Escalation {
    /// Fraction of failed calls, 0 to 1. Requires at least [`ModeRules::min_calls`] calls.
    pub error_rate: f64,
    /// Number of failed calls.
    pub errors: u64,
}

/// Rules for mode transitions.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ModeRules {
    /// Thresholds for reduced mode.
    pub reduced: Escalation,
    /// Thresholds for emergency mode.
    pub emergency: Escalation,
    /// Minimum number of calls for `error_rate` to apply.
    pub min_calls: u64,
    /// Minimum fraction of failed calls for `errors` to apply, because 5 failures in 10,000 calls are noise.
    pub count_rule_min_rate: f64,
    /// Minimum durations of reduced mode and emergency mode.
    pub dwell: [Duration; 2],
}

impl Default for ModeRules {
    fn default() -> Self {
        Self {
            reduced: Escalation { error_rate: 0.15, errors: 5 },
            emergency: Escalation { error_rate: 0.30, errors: 10 },
            min_calls: 20,
            count_rule_min_rate: 0.01,
            dwell: [Duration::from_secs(300), Duration::from_secs(600)],
        }
    }
}

/// Evaluation windows for escalation and for recovery.
const ESCALATES_OVER: Duration = Duration::from_secs(900);
const EASES_OVER: Duration = Duration::from_secs(300);

/// An escalation within this time of a recovery doubles the mode's minimum duration, up to an hour.
const RELAPSE: Duration = Duration::from_secs(1_800);
const MAX_DWELL: Duration = Duration::from_secs(3_600);

/// The mode selected by the rules, and how it was reached.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ModeStatus {
    /// The mode.
    pub mode: Mode,
    /// True if the previous mode was more severe.
    pub is_eased: bool,
    /// Number of escalations that closely followed a recovery. Each doubles the mode's minimum duration.
    pub relapses: u32,
}

/// A mode transition required by the rules.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ModeChange {
    /// The new status.
    pub to: ModeStatus,
    /// The call counts that caused the transition.
    pub calls: Calls,
}

impl ModeRules {
    /// Returns the transition that `calls` require, if any.
    ///
    /// `lasted` is the time spent in the current mode. `known` is the period for which `calls` is complete: missing
    /// data never causes a recovery.
    pub fn next(
        &self,
        now: ModeStatus,
        (lasted, known): (Duration, Duration),
        calls: &CallWindow,
        clock: Duration,
    ) -> Option<ModeChange> {
        // Failures from before the last recovery must not cause another escalation.
        let recent = calls.within(if now.is_eased { ESCALATES_OVER.min(lasted) } else { ESCALATES_OVER }, clock);
        let asked = self.asked_for(recent);
        if asked > now.mode {
            let relapses = match (now.is_eased, lasted < RELAPSE) {
                (true, true) => now.relapses.saturating_add(1),
                (_, false) => 0,
                (false, true) => now.relapses,
            };
            return Some(ModeChange { to: ModeStatus { mode: asked, is_eased: false, relapses }, calls: recent });
        }

        let (eased, bounds) = match now.mode {
            Mode::Normal => return None,
            Mode::Reduced => (Mode::Normal, self.reduced),
            Mode::Emergency => (Mode::Reduced, self.emergency),
        };

        // Recover at half the threshold, so that a rate near the threshold does not cause flapping.
        let latest = calls.within(EASES_OVER, clock);
        let is_over = latest.failed == 0 || latest.error_rate() < bounds.error_rate / 2.0;
        let to = ModeStatus { mode: eased, is_eased: true, relapses: now.relapses };
        let is_known = known >= EASES_OVER.min(self.dwell(now));
        (lasted >= self.dwell(now) && is_known && is_over).then_some(ModeChange { to, calls: latest })
    }

    /// Selects a mode from `calls`, ignoring the previous mode. Used when an operator's override ends.
    pub fn recompute(&self, calls: &CallWindow, clock: Duration) -> ModeChange {
        let calls = calls.within(ESCALATES_OVER, clock);
        ModeChange { to: ModeStatus { mode: self.asked_for(calls), ..ModeStatus::default() }, calls }
    }

    /// Minimum duration of a mode.
    fn dwell(&self, now: ModeStatus) -> Duration {
        let first = self.dwell[usize::from(now.mode == Mode::Emergency)];
        first.saturating_mul(1 << now.relapses.min(16)).min(MAX_DWELL.max(first))
    }

    fn asked_for(&self, calls: Calls) -> Mode {
        let exceeds = |bounds: Escalation| {
            let rate = calls.error_rate();
            let by_rate = calls.made >= self.min_calls && rate >= bounds.error_rate;
            by_rate || calls.failed >= bounds.errors && rate >= self.count_rule_min_rate
        };
        match (exceeds(self.emergency), exceeds(self.reduced)) {
            (true, _) => Mode::Emergency,
            (false, true) => Mode::Reduced,
            (false, false) => Mode::Normal,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn minutes(minutes: u64) -> Duration {
        Duration::from_secs(60 * minutes)
    }

    /// So many calls, of which so many failed, ended that many minutes ago.
    fn calls(groups: &[(u64, u64, u64)], clock: Duration) -> CallWindow {
        let mut window = CallWindow::default();
        for (ago, made, failed) in groups {
            (0..*made).for_each(|call| window.count(call < *failed, clock - minutes(*ago)));
        }
        window
    }

    #[test]
    fn a_mode_rises_at_once_and_is_eased_step_by_step() {
        use Mode::{Emergency, Normal, Reduced};
        let rules = ModeRules::default();
        let status = |mode, is_eased, relapses| ModeStatus { mode, is_eased, relapses };
        let (normal, reduced, emergency) =
            (status(Normal, false, 0), status(Reduced, false, 0), status(Emergency, false, 0));
        let clock = minutes(1_000);
        for (claim, now, lasted, groups, expected) in [
            ("nothing fails", normal, 100, &[(1, 50, 0)][..], None),
            ("a few calls fail of a few", normal, 100, &[(1, 10, 4)], None),
            ("15 of 100", normal, 100, &[(1, 20, 3)], Some(status(Reduced, false, 0))),
            ("5 errors", normal, 100, &[(10, 5, 5)], Some(status(Reduced, false, 0))),
            ("5 errors of very many calls", normal, 100, &[(1, 10_000, 5)], None),
            ("5 errors long ago", normal, 100, &[(16, 5, 5)], None),
            ("10 errors", reduced, 1, &[(1, 10, 10)], Some(status(Emergency, false, 0))),
            ("30 of 100", normal, 100, &[(1, 20, 6)], Some(status(Emergency, false, 0))),
            ("it is over, and it is too soon", reduced, 4, &[(6, 5, 5)], None),
            ("it is over", reduced, 5, &[(6, 5, 5)], Some(status(Normal, true, 0))),
            ("it goes on a little", reduced, 60, &[(1, 100, 8)], None),
            ("it is nearly over", reduced, 60, &[(1, 100, 4)], Some(status(Normal, true, 0))),
            ("one step at a time", emergency, 10, &[], Some(status(Reduced, true, 0))),
            ("errors of before it was eased", status(Reduced, true, 0), 2, &[(4, 10, 10)], None),
            ("a relapse", status(Normal, true, 0), 20, &[(1, 5, 5)], Some(status(Reduced, false, 1))),
            ("a rise long after", status(Normal, true, 3), 30, &[(1, 5, 5)], Some(status(Reduced, false, 0))),
            ("a relapse lasts twice as long", status(Reduced, false, 1), 9, &[], None),
            ("and is eased then", status(Reduced, false, 1), 10, &[], Some(status(Normal, true, 1))),
            (
                "no mode has to last for more than an hour",
                status(Emergency, false, 9),
                60,
                &[],
                Some(status(Reduced, true, 9)),
            ),
        ] {
            let lasted = minutes(lasted);
            let change = rules.next(now, (lasted, minutes(60)), &calls(groups, clock), clock);
            assert_eq!(change.map(|change| change.to), expected, "{claim}");
            let eased = rules.next(now, (lasted, minutes(4)), &calls(groups, clock), clock);
            assert!(eased.is_none_or(|change| change.to.mode > now.mode), "{claim}, and too little is known");
        }
    }

    #[test]
    fn when_a_choice_ends_the_rules_decide_at_once() {
        let clock = minutes(1_000);
        for (groups, expected) in
            [(&[][..], Mode::Normal), (&[(5, 6, 6)], Mode::Reduced), (&[(5, 20, 20)], Mode::Emergency)]
        {
            assert_eq!(ModeRules::default().recompute(&calls(groups, clock), clock).to.mode, expected);
        }
    }
}
