//! Additive increase, multiplicative decrease.
//!
//! Source: D. Crankshaw et al., "Clipper: A Low-Latency Online Prediction Serving System", NSDI 2017, section 4.3.

use crate::{Advice, Controller, LaneLimits, Outcome, Reason};

/// Grows the batch size by a constant, and shrinks it by a factor after a miss: a late, rejected or failed call.
#[derive(Clone, Copy, Debug)]
pub struct Aimd {
    limits: LaneLimits,
    /// Items added after each call without a miss.
    increase: f64,
    /// Factor after a miss, below 1.
    decrease: f64,
    size: f64,
}

impl Aimd {
    /// Creates a controller with Clipper's steps: add one item, or shrink by 10%.
    pub fn new(limits: LaneLimits) -> Self {
        Self::with_steps(limits, 1.0, 0.9)
    }

    /// Creates a controller that adds `increase` items, or multiplies the size by `decrease` (0 to 1) after a miss.
    pub fn with_steps(limits: LaneLimits, increase: f64, decrease: f64) -> Self {
        debug_assert!(increase > 0.0 && (0.0..1.0).contains(&decrease), "+{increase}, ×{decrease}");
        Self { limits, increase, decrease, size: f64::from(limits.initial_size) }
    }
}

impl Controller for Aimd {
    fn next(&mut self) -> Advice {
        Advice { size: self.limits.clamp(self.size), reason: Reason::Best }
    }

    fn observe(&mut self, outcome: &Outcome) {
        if !outcome.tells_of_size(self.next().size) {
            return;
        }
        let next = if outcome.is_miss(&self.limits) { self.size * self.decrease } else { self.size + self.increase };
        self.size = next.clamp(1.0, f64::from(self.limits.max_size));
    }
}
