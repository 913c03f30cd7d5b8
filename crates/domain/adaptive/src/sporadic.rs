//! Keeps the sporadic failures of an LLM away from the cluster's mode.
//!
//! Providers fail a few percent of calls in normal operation, and retries absorb that. Every failure counts immediately,
//! so an outage changes the mode without delay. Later successes of the same lane excuse it again. What remains is the
//! excess over a tolerated rate (CUSUM; E. S. Page, Continuous Inspection Schemes, 1954).

use std::collections::VecDeque;

use crate::{Failure, Findings};

/// Beyond this many failures, the oldest can no longer be excused.
const MAX_FAILURES: usize = 256;

/// The failures of a lane that count for the mode.
#[derive(Clone, Debug, Default)]
pub struct SporadicFailures {
    /// Oldest first.
    counted: VecDeque<Failure>,
    /// The excused fraction of the newest failure.
    credit: f64,
}

impl SporadicFailures {
    /// Records the `findings` of a call, and adds the failures that its success excuses. `tolerated` is the fraction of
    /// failed calls that the other calls make up for, above 0 and up to 1.
    pub fn observe(&mut self, findings: &mut Findings, has_succeeded: bool, tolerated: f64) {
        self.counted.extend(findings.counted.iter().filter(|failure| failure.affects_mode));
        self.counted.drain(..self.counted.len().saturating_sub(MAX_FAILURES));
        if has_succeeded {
            self.credit += tolerated / (1.0 - tolerated);
        }
        while self.credit >= 1.0
            && let Some(failure) = self.counted.pop_back()
        {
            findings.excused.push(failure);
            self.credit -= 1.0;
        }

        // Earlier successes must not delay the reaction to an outage.
        if self.counted.is_empty() {
            self.credit = 0.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{CallWindow, Mode, ModeRules};

    /// Returns the numbers of the calls, ten a second, after which the mode becomes reduced and emergency.
    fn escalations(fails: impl Fn(u64) -> bool) -> [Option<u64>; 2] {
        let (rules, mut window, mut sporadic) =
            (ModeRules::default(), CallWindow::default(), SporadicFailures::default());
        let mut reached = [None; 2];
        for call in 1..=10_000 {
            let (at, mut findings) = (Duration::from_millis(100 * call), Findings::default());
            if fails(call) {
                findings.counted.push(Failure { at, affects_mode: true, is_consecutive: true });
            } else {
                window.count(false, at);
            }
            sporadic.observe(&mut findings, !fails(call), rules.reduced.error_rate);
            window.apply(&findings);
            for (first, mode) in reached.iter_mut().zip([Mode::Reduced, Mode::Emergency]) {
                *first = first.or((rules.recompute(&window, at).to.mode >= mode).then_some(call));
            }
        }
        reached
    }

    #[test]
    fn sporadic_failures_change_nothing_and_an_outage_is_not_delayed() {
        assert_eq!(escalations(|call| call % 33 == 1), [None, None]);
        assert_eq!(escalations(|call| call % 100 > 96), [None, None]);
        assert_eq!(escalations(|_| true), [Some(5), Some(10)]);
        assert_eq!(escalations(|call| call > 400), [Some(405), Some(410)]);
        assert_eq!(escalations(|call| call % 2 == 1), [Some(9), Some(21)]);
    }
}
