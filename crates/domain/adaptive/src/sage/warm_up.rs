//! Estimates the extra latency of the first call after a size change.

use super::noise::Noise;

/// Minimum log ratio that counts as a size change, because upstreams warm up for a range of sizes.
const CHANGE: f64 = 0.2;

/// Maximum number of call pairs that the cost is averaged over.
const MOST_PAIRS: u32 = 20;

/// The warm-up cost of a size change. Some upstreams compile, allocate or fill a cache for each new size. Without a
/// correction, every size but the current one would appear slow.
///
/// The cost is measured on pairs: the first call of a size and the next call.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct WarmUp {
    /// Mean excess log latency of first calls, and the number of pairs measured.
    excess: f64,
    pairs: u32,
    /// Size of the last call, and the logarithm of its latency if it was the first of its size.
    last_size: u32,
    first_ln_latency: Option<f64>,
}

impl WarmUp {
    pub(super) const UNKNOWN: Self = Self { excess: 0.0, pairs: 0, last_size: 0, first_ln_latency: None };

    /// Records a call, and returns its latency without the warm-up cost.
    pub(super) fn without(&mut self, size: u32, latency_s: f64, noise: &Noise) -> f64 {
        let has_changed = self.last_size > 0 && (f64::from(size) / f64::from(self.last_size)).ln().abs() > CHANGE;
        if let Some(first) = self.first_ln_latency.take().filter(|_| !has_changed) {
            // Clamp outliers, which are unrelated to the size change.
            let most = 6.0 * noise.deviation() + 1.0;
            self.pairs = (self.pairs + 1).min(MOST_PAIRS);
            self.excess += ((first - latency_s.ln()).clamp(-most, most) - self.excess) / f64::from(self.pairs);
        }

        self.last_size = size;
        self.first_ln_latency = has_changed.then(|| latency_s.ln());
        if has_changed { latency_s * (-self.cost(noise)).exp() } else { latency_s }
    }

    /// The extra log latency of first calls, or 0 if it is not significant.
    pub(super) fn cost(&self, noise: &Noise) -> f64 {
        let chance = (2.0 * noise.variance / f64::from(self.pairs.max(1))).sqrt();
        if self.pairs >= 3 && self.excess > (3.0 * chance).max(0.1) { self.excess } else { 0.0 }
    }
}
