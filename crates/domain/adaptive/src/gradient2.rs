//! Gradient2: grows the batch size while latency stays near its long-term average.
//!
//! Source: `Gradient2Limit` in Netflix's `concurrency-limits`, with one sample per call. That project's open proposal
//! 134 halves the gradient after a drop.

use crate::{Advice, Controller, LaneLimits, Outcome, Reason};

/// Smoothing weight of each new target size.
const SMOOTHING: f64 = 0.2;

/// Items that are added while latency does not grow.
const QUEUE: f64 = 4.0;

/// Latency ratio that is tolerated without shrinking the size.
const TOLERANCE: f64 = 1.5;

/// Window of the long-term average in calls, and the number of initial calls that use a simple mean.
const LONG_WINDOW: f64 = 600.0;
const WARM_UP: u32 = 10;

/// Scales the batch size by the ratio of long-term average latency to current latency.
#[derive(Clone, Copy, Debug)]
pub struct Gradient2 {
    limits: LaneLimits,
    /// True if a miss halves the gradient.
    counts_misses: bool,
    size: f64,
    calls: u32,
    average_s: f64,
}

impl Gradient2 {
    /// Creates a controller that follows the published algorithm.
    pub fn new(limits: LaneLimits) -> Self {
        Self { limits, counts_misses: false, size: f64::from(limits.initial_size), calls: 0, average_s: 0.0 }
    }

    /// Creates a controller that also halves the gradient after a late, rejected or failed call.
    pub fn counting_misses(limits: LaneLimits) -> Self {
        Self { counts_misses: true, ..Self::new(limits) }
    }

    fn average(&mut self, latency_s: f64) {
        if self.calls < WARM_UP {
            self.calls += 1;
            self.average_s += (latency_s - self.average_s) / f64::from(self.calls);
        } else {
            self.average_s += (latency_s - self.average_s) * 2.0 / (LONG_WINDOW + 1.0);
        }

        // Decay the average faster after a slow period.
        if self.average_s > 2.0 * latency_s {
            self.average_s *= 0.95;
        }
    }
}

impl Controller for Gradient2 {
    fn next(&mut self) -> Advice {
        Advice { size: self.limits.clamp(self.size), reason: Reason::Best }
    }

    fn observe(&mut self, outcome: &Outcome) {
        if !outcome.tells_of_size(self.next().size) {
            return;
        }

        self.average(outcome.latency_s);
        let gradient = if self.counts_misses && outcome.is_miss(&self.limits) {
            0.5
        } else {
            (TOLERANCE * self.average_s / outcome.latency_s).clamp(0.5, 1.0)
        };

        let queue = if self.counts_misses && gradient < 1.0 { 0.0 } else { QUEUE };
        let wanted = self.size * gradient + queue;
        self.size = (self.size + SMOOTHING * (wanted - self.size)).clamp(1.0, f64::from(self.limits.max_size));
    }
}
