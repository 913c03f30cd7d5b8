//! The interface shared by all batch size controllers.

use serde::{Deserialize, Serialize};

/// A lane's latency target and batch size bounds.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
pub struct LaneLimits {
    /// Latency target in seconds; greater than 0. Slower items count as late.
    pub latency_s: f64,
    /// Batch size of the first call; at least 1.
    pub initial_size: u32,
    /// Maximum batch size; at least 1.
    pub max_size: u32,
}

impl LaneLimits {
    /// Returns the nearest allowed batch size.
    pub(crate) fn clamp(&self, size: f64) -> u32 {
        debug_assert!(!size.is_nan(), "batch size is NaN");
        size.clamp(1.0, f64::from(self.max_size.max(1))) as u32
    }
}

/// The outcome of one call.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
pub struct Outcome {
    /// Items that were sent.
    pub items: u32,
    /// Items to retry: those that the upstream rejected, or all of them if the call failed.
    pub returned: u32,
    /// Items that succeeded within the latency target.
    pub in_time: u32,
    /// Latency of the call, in seconds.
    pub latency_s: f64,
    /// Time that the call occupied the lane, in seconds: its latency plus any backoff that the upstream requested.
    pub busy_s: f64,
    /// True if fewer items were available than the controller recommended.
    pub is_cut_short: bool,
}

impl Outcome {
    /// Returns the number of items that the upstream accepted.
    pub(crate) fn taken(&self) -> u32 {
        self.items.saturating_sub(self.returned)
    }

    /// Returns the number of accepted items that failed. It is unknown for a late call, which counts as 0.
    pub(crate) fn failed(&self, limits: &LaneLimits) -> u32 {
        if self.latency_s > limits.latency_s { 0 } else { self.taken().saturating_sub(self.in_time) }
    }

    /// True if the call was late or any items must be retried.
    pub(crate) fn is_miss(&self, limits: &LaneLimits) -> bool {
        self.returned > 0 || self.latency_s > limits.latency_s
    }

    /// True if the call is a usable measurement of the recommended size.
    pub(crate) fn tells_of_size(&self, size: u32) -> bool {
        self.is_measured() && (!self.is_cut_short || self.items.saturating_mul(2) >= size)
    }

    /// True if the call has items and a valid latency. Clocks can jump, and reports are untrusted.
    pub(crate) fn is_measured(&self) -> bool {
        self.items > 0 && self.latency_s.is_normal() && self.latency_s > 0.0
    }
}

/// The recommended batch size for the next call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Advice {
    /// Number of items to send, from 1 to the lane's maximum.
    pub size: u32,
    /// Why the controller chose this size.
    pub reason: Reason,
}

/// Why a controller chose a batch size.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Reason {
    /// The initial size, before any measurement.
    Start,
    /// The estimated optimum.
    Best,
    /// A step toward a much larger optimum.
    Growth,
    /// A smaller size, to measure how latency depends on size.
    Look,
    /// A smaller size, to diagnose a slowdown or failed items.
    Test,
    /// A bisection step between a good size and one that is too large.
    Bisection,
    /// Just below the ceiling: the size at which calls become much slower.
    Ceiling,
    /// A probe at the ceiling, to test whether it still applies.
    CeilingProbe,
    /// The number of items that the upstream has recently accepted.
    Headroom,
    /// A probe to test whether the upstream accepts more items.
    HeadroomProbe,
}

/// Chooses the batch size of each call and learns from its outcome.
pub trait Controller {
    /// Returns the batch size for the next call.
    fn next(&mut self) -> Advice;

    /// Learns from the outcome of the last call.
    fn observe(&mut self, outcome: &Outcome);

    /// Returns false if the size never changes, so that the controller cannot avoid a size that fails.
    fn adapts(&self) -> bool {
        true
    }
}
