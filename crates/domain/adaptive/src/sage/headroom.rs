//! Estimates how many items the upstream accepts in one call.

use crate::Reason;

/// Fraction of the accepted items to send after a rejection. A minor rejection keeps at least this much headroom.
const BACK_OFF: f64 = 0.85;

/// Growth factor after each fully accepted call.
const GROWTH: f64 = 1.02;

/// Calls between headroom probes: initially, after a large rejection, and at most.
const FIRST_INTERVAL: u32 = 8;
const SHORTEST_INTERVAL: u32 = 3;
const LONGEST_INTERVAL: u32 = 12;

/// The estimated maximum number of items that the upstream accepts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Headroom {
    pub(super) items: f64,
    interval: u32,
    waited: u32,
}

impl Headroom {
    /// Creates an estimate that exceeds every allowed size.
    pub(super) fn beyond(max_size: u32) -> Self {
        Self { items: 4.0 * f64::from(max_size), interval: FIRST_INTERVAL, waited: 0 }
    }

    /// Returns a capped size or a probe if `wanted` exceeds the headroom.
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

    /// Records that the upstream accepted only `taken` of `sent` items. `taken` is at least 1.
    pub(super) fn refused(&mut self, sent: f64, taken: f64, is_probe: bool) {
        let is_storm = taken < 0.5 * self.items.min(sent);
        if is_storm {
            self.interval = SHORTEST_INTERVAL;
        } else if is_probe {
            self.interval = (self.interval * 2).min(LONGEST_INTERVAL);
        }

        // Limit the decrease only for a minor rejection of a call near the headroom.
        let is_near = !is_storm && sent <= 1.3 * self.items;
        let floor = if is_near { BACK_OFF * self.items } else { 0.0 };
        self.items = (BACK_OFF * taken).max(floor).max(1.0);
        self.waited = 0;
    }

    /// Records that the upstream accepted all `sent` items. Returns true if a probe found much more headroom.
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
