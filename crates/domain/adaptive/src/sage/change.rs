//! Detects shifts in call latency.

use super::law::Law;

/// Cumulative deviation that signals a shift, in standard deviations.
const ALARM: f64 = 5.0;

/// Allowance for noise, subtracted from each deviation.
const DRIFT: f64 = 0.5;

/// Two-sided cumulative sum of standardised errors.
///
/// Source: E. S. Page, "Continuous Inspection Schemes", Biometrika 1954.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct ChangeDetector {
    slower: Side,
    faster: Side,
}

/// One direction of change.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Side {
    sum: f64,
    /// The model when the sum started to grow, and the total excess log latency since then.
    before: Option<Law>,
    excess: f64,
    calls: f64,
}

/// A detected latency shift.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Shift {
    pub(super) is_slower: bool,
    /// The model before the shift.
    pub(super) before: Law,
    /// Logarithm of the factor by which latency has grown; negative where calls are faster.
    pub(super) ln_factor: f64,
    /// Number of calls that the estimate is based on.
    pub(super) calls: f64,
}

impl ChangeDetector {
    /// Records a call that was `deviation` standard deviations slower than predicted. Returns any detected shift.
    pub(super) fn observe(&mut self, law: Law, size: f64, ln_mean: f64, deviation: f64) -> Option<Shift> {
        let deviation = deviation.clamp(-3.0, 3.0);
        self.slower.observe(law, size, ln_mean, deviation);
        self.faster.observe(law, size, ln_mean, -deviation);
        let shift = self.slower.shift(true).or_else(|| self.faster.shift(false));
        if shift.is_some() {
            *self = Self::default();
        }
        shift
    }
}

impl Side {
    fn observe(&mut self, law: Law, size: f64, ln_mean: f64, deviation: f64) {
        let before = if self.sum > 0.0 { self.before.unwrap_or(law) } else { law };
        if self.sum > 0.0 || deviation > DRIFT {
            self.excess += ln_mean - before.ln_latency_at(size);
            self.calls += 1.0;
        }

        self.sum = (self.sum + deviation - DRIFT).max(0.0);
        if self.sum > 0.0 {
            self.before = Some(before);
        } else {
            *self = Self::default();
        }
    }

    fn shift(&self, is_slower: bool) -> Option<Shift> {
        let before = self.before.filter(|_| self.sum > ALARM)?;
        let ln_factor = (self.excess / self.calls).clamp(-2.3, 2.3);
        Some(Shift { is_slower, before, ln_factor, calls: self.calls })
    }
}
