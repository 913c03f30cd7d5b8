//! The interface of all controllers.

use serde::{Deserialize, Serialize};

/// Limits of a lane.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
pub struct LaneLimits {
    /// Latency up to which an item counts as done in time, in seconds; more than 0.
    pub latency_s: f64,
    /// Size of the first call, at least 1.
    pub initial_size: u32,
    /// Largest size of a call, at least 1.
    pub max_size: u32,
}

impl LaneLimits {
    /// The nearest size that is allowed.
    pub(crate) fn clamp(&self, size: f64) -> u32 {
        debug_assert!(!size.is_nan(), "a size is a number");
        size.clamp(1.0, f64::from(self.max_size.max(1))) as u32
    }
}

/// The outcome of one call.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
pub struct Outcome {
    /// Items that were sent.
    pub items: u32,
    /// Items that the upstream refused, or all where the call failed; they are to be sent again.
    pub returned: u32,
    /// Items that were done within the lane's latency.
    pub in_time: u32,
    /// Latency of the call, in seconds.
    pub latency_s: f64,
    /// Time that the lane was busy with it, in seconds: the latency, and the pause that a refusal asked for.
    pub busy_s: f64,
    /// True if fewer items waited than the controller had asked for.
    pub is_cut_short: bool,
}

impl Outcome {
    /// Items that the upstream took.
    pub(crate) fn taken(&self) -> u32 {
        self.items.saturating_sub(self.returned)
    }

    /// True if items came back, or were late.
    pub(crate) fn is_miss(&self, limits: &LaneLimits) -> bool {
        self.returned > 0 || self.latency_s > limits.latency_s
    }

    /// True if it says something about the size that was asked for.
    pub(crate) fn tells_of_size(&self, size: u32) -> bool {
        self.is_measured() && (!self.is_cut_short || self.items.saturating_mul(2) >= size)
    }

    /// True if it has items and a latency that can be: a clock may jump, and a report may say anything.
    pub(crate) fn is_measured(&self) -> bool {
        self.items > 0 && self.latency_s.is_normal() && self.latency_s > 0.0
    }
}

/// The size of the next call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Advice {
    /// Items to send, 1 to the lane's largest size.
    pub size: u32,
    /// Why so many.
    pub reason: Reason,
}

/// The reason for a size.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Reason {
    /// Nothing is known yet.
    Start,
    /// The size that the controller holds for the best.
    Best,
    /// On the way to a better size that is much larger.
    Growth,
    /// A smaller size, to learn how latency depends on it.
    Look,
    /// A smaller size, to learn why calls have become slower.
    Test,
    /// Between a size that is fine and one that is too large.
    Bisection,
    /// Just below a size from which on calls are much slower.
    Ceiling,
    /// The size of a ceiling again, to see whether it still stands.
    CeilingProbe,
    /// As many items as the upstream took of late.
    Headroom,
    /// More than that, to see whether it takes them now.
    HeadroomProbe,
}

/// Names the size of each call, and learns from its outcome.
pub trait Controller {
    /// The size of the next call.
    fn next(&mut self) -> Advice;

    /// Learns from the outcome of the last call.
    fn observe(&mut self, outcome: &Outcome);
}
