//! Estimates how many items the upstream accepts in one call.

use crate::Reason;

/// Of the items that were taken, the part that is sent next; and the least part of the headroom that a refusal leaves.
const BACK_OFF: f64 = 0.85;

/// Growth with each call that was taken whole.
const GROWTH: f64 = 1.02;

/// Calls between two attempts at more: at first, after a refusal, and at most.
const FIRST_INTERVAL: u32 = 8;
const SHORTEST_INTERVAL: u32 = 3;
const LONGEST_INTERVAL: u32 = 12;

/// The most items that the upstream seems to take.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Headroom {
    pub(super) items: f64,
    interval: u32,
    waited: u32,
}

impl Headroom {
    /// Beyond any size that is allowed.
    pub(super) fn beyond(max_size: u32) -> Self {
        Self { items: 4.0 * f64::from(max_size), interval: FIRST_INTERVAL, waited: 0 }
    }

    /// The size to use where more is wanted than the upstream seems to take.
    pub(super) fn limit(&mut self, wanted: f64) -> Option<(f64, Reason)> {
        if wanted <= self.items {
            return None;
        }
        self.waited += 1;
        if self.waited >= self.interval {
            self.waited = 0;
            return Some((wanted.min(2.0 * self.items), Reason::HeadroomProbe));
        }
        Some((self.items, Reason::Headroom))
    }

    /// Of `sent` items, the upstream refused some and took these, at least one.
    pub(super) fn refused(&mut self, sent: f64, taken: f64, is_probe: bool) {
        let is_storm = taken < 0.5 * self.items.min(sent);
        if is_storm {
            self.interval = SHORTEST_INTERVAL;
        } else if is_probe {
            self.interval = (self.interval * 2).min(LONGEST_INTERVAL);
        }

        // A refusal of much more than the headroom says little about the headroom.
        let is_near = !is_storm && sent <= 1.3 * self.items;
        let floor = if is_near { BACK_OFF * self.items } else { 0.0 };
        self.items = (BACK_OFF * taken).max(floor).max(1.0);
        self.waited = 0;
    }

    /// The upstream took all of `sent` items. Returns true if that shows that there is much more room than was thought.
    pub(super) fn took(&mut self, sent: f64, is_probe: bool) -> bool {
        if sent < 0.95 * self.items {
            return false;
        }
        if is_probe {
            self.items = 2.0 * sent;
            self.waited = self.interval;
        } else {
            self.items *= GROWTH;
        }
        is_probe
    }
}
