//! Locates and probes a wall: a batch size beyond which calls are much slower.

use crate::Reason;

/// Calls below a wall before it is tried again: at first, and at most. Each time that it still stands, twice as many.
const FIRST_INTERVAL: u32 = 5;
const LONGEST_INTERVAL: u32 = 256;

/// A wall between two sizes; tried again like a circuit breaker that is half open.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Wall {
    /// The smallest size that was slow, and the largest that was not.
    pub(super) slow: f64,
    pub(super) fine: f64,
    /// The logarithm of the factor by which calls were slower beyond it.
    pub(super) excess: f64,
    /// The distance between the two sizes is still being halved.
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

    /// The size to use where more is wanted than is known to be fine.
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

    /// A size was slow that was tried to find the wall, or to see whether it still stands.
    pub(super) fn stands(&mut self, slow: f64, is_probe: bool) {
        self.slow = slow;
        self.waited = 0;
        if is_probe {
            self.interval = (self.interval * 2).min(LONGEST_INTERVAL);
        }
    }
}
