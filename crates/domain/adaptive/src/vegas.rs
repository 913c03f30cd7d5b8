//! Vegas: estimates how many of a call's items are queued upstream, and keeps that number small.
//!
//! Source: L. Brakmo and L. Peterson, "TCP Vegas: End to End Congestion Avoidance on a Global Internet", 1995, as
//! implemented by `VegasLimit` in Netflix's `concurrency-limits`.

use crate::{Advice, Controller, LaneLimits, Outcome, Reason};

/// The base latency is reset after this many calls times the batch size.
const CALLS_PER_ITEM: f64 = 30.0;

/// Adjusts the batch size by comparing each call's latency with the lowest observed latency.
#[derive(Clone, Copy, Debug)]
pub struct Vegas {
    limits: LaneLimits,
    size: f64,
    /// Latency without a queue, in seconds; 0 before it is known.
    base_s: f64,
    calls: u32,
}

impl Vegas {
    /// Creates a controller that starts at the lane's initial size.
    pub fn new(limits: LaneLimits) -> Self {
        Self { limits, size: f64::from(limits.initial_size), base_s: 0.0, calls: 0 }
    }

    /// Returns the next size, given the estimated number of `queued` items.
    fn resized(&self, queued: f64, is_miss: bool) -> f64 {
        let step = self.size.log10().floor().max(1.0);
        match queued {
            _ if is_miss => self.size - step,
            _ if queued <= step => self.size + 6.0 * step,
            _ if queued < 3.0 * step => self.size + step,
            _ if queued > 6.0 * step => self.size - step,
            _ => self.size,
        }
    }
}

impl Controller for Vegas {
    fn next(&mut self) -> Advice {
        Advice { size: self.limits.clamp(self.size), reason: Reason::Best }
    }

    fn observe(&mut self, outcome: &Outcome) {
        if !outcome.tells_of_size(self.next().size) {
            return;
        }

        self.calls += 1;
        let is_old = f64::from(self.calls) >= CALLS_PER_ITEM * self.size;
        if is_old || self.base_s == 0.0 || outcome.latency_s < self.base_s {
            self.calls = if is_old { 0 } else { self.calls };
            self.base_s = outcome.latency_s;
            return;
        }

        let queued = (self.size * (1.0 - self.base_s / outcome.latency_s)).ceil();
        let size = self.resized(queued, outcome.is_miss(&self.limits));
        self.size = size.clamp(1.0, f64::from(self.limits.max_size));
    }
}
