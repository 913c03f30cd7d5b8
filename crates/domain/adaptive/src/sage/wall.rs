//! Locates and probes a wall: a batch size beyond which calls are much slower.

use crate::Reason;

/// Initial and maximum number of calls between wall probes. The interval doubles after each slow probe.
const FIRST_INTERVAL: u32 = 5;
const LONGEST_INTERVAL: u32 = 256;

/// A wall between two sizes. It is probed periodically, like a half-open circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Wall {
    /// The smallest size that was slow, and the largest that was not.
    pub(super) slow: f64,
    pub(super) fine: f64,
    /// Logarithm of the slowdown factor beyond the wall.
    pub(super) excess: f64,
    /// True while bisection is still locating the wall.
    is_bisecting: bool,
    interval: u32,
    waited: u32,
}

impl Wall {
    pub(super) fn between(fine: f64, slow: f64, excess: f64) -> Self {
        debug_assert!(fine < slow, "a wall at {slow} with {fine} below it");
        let excess = excess.max(0.3);
        Self { slow, fine, excess, is_bisecting: true, interval: FIRST_INTERVAL, waited: 0 }
    }

    /// Returns a capped size or a probe if `wanted` exceeds the largest size known to be fast.
    pub(super) fn limit(&mut self, wanted: f64) -> Option<(f64, Reason)> {
        if wanted <= self.fine {
            return None;
        }
        if self.is_bisecting && self.slow - self.fine > 1.5 && self.slow / self.fine > 1.1 {
            return Some(((self.slow * self.fine).sqrt().min(wanted), Reason::Bisection));
        }

        self.is_bisecting = false;
        self.waited += 1;
        if self.waited >= self.interval && wanted >= self.slow {
            self.waited = 0;
            return Some((self.slow, Reason::CeilingProbe));
        }
        Some((self.fine, Reason::Ceiling))
    }

    /// Records that a bisection step or probe was slow.
    pub(super) fn stands(&mut self, slow: f64, is_probe: bool) {
        self.slow = slow;
        self.waited = 0;
        if is_probe {
            self.interval = (self.interval * 2).min(LONGEST_INTERVAL);
        }
    }
}
