//! Estimates the latency variance between calls of the same size.

/// Maximum number of calls that the variance is averaged over.
const MOST_CALLS: f64 = 50.0;

/// Variance of log latency. It compares only consecutive calls of equal size, so drift and walls do not inflate it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Noise {
    pub(super) variance: f64,
    calls: f64,
    /// The last call's size, and the logarithm of its latency.
    last: (u32, f64),
}

impl Noise {
    pub(super) const UNKNOWN: Self = Self { variance: 0.04, calls: 3.0, last: (0, 0.0) };

    /// Standard deviation.
    pub(super) fn deviation(&self) -> f64 {
        self.variance.sqrt()
    }

    /// Estimates the log mean latency from one sample. The mean of a lognormal distribution is above its median.
    pub(super) fn ln_mean(&self, latency_s: f64) -> f64 {
        latency_s.ln() + 0.5 * self.variance
    }

    pub(super) fn observe(&mut self, size: u32, latency_s: f64) {
        let ln_latency = latency_s.ln();
        let (last_size, last) = std::mem::replace(&mut self.last, (size, ln_latency));
        if last_size == size {
            self.calls = (self.calls + 1.0).min(MOST_CALLS);
            let seen = (0.5 * (ln_latency - last) * (ln_latency - last)).min(9.0 * self.variance);
            self.variance = (self.variance + (seen - self.variance) / self.calls).max(0.0009);
        }
    }
}
