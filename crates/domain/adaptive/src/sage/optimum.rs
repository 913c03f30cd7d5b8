//! Finds the batch size with the highest expected goodput.

use super::estimate::Estimate;
use super::failures::Failures;
use super::law::Law;
use super::noise::Noise;
use crate::{LaneLimits, normal};

/// Logarithmic step between candidate sizes.
const STEP: f64 = 0.05;

/// Maximum and minimum candidate size, relative to the current size.
const MOST: f64 = 2.2;
const LEAST: f64 = 0.1;

/// Maximum number of candidate sizes, enough to cover their whole range.
const GRID: usize = 64;

/// Relative goodput difference that does not justify a size change.
const TIE: f64 = 0.005;

/// Biases of the overhead and congestion shares, in standard deviations. Uncertain overhead favors larger calls, and
/// congestion must be significant before it reduces the size.
const OPTIMISM: f64 = 0.5;
const DOUBT: f64 = 1.0;

/// Everything that a lane's goodput depends on.
pub(super) struct Optimum<'a> {
    pub(super) estimate: &'a Estimate,
    pub(super) noise: &'a Noise,
    pub(super) failures: &'a Failures,
    pub(super) limits: &'a LaneLimits,
}

impl Optimum<'_> {
    /// Returns the optimal size, or the current size if it is nearly as good.
    pub(super) fn size(&self, calls: u32) -> f64 {
        let (law, shares) = (self.estimate.law, self.estimate.shares);
        let optimism = OPTIMISM * (self.noise.variance / 0.12).min(1.0);
        let overhead = (law.overhead + optimism * shares.overhead.sqrt()).min(0.98);
        let congestion = (law.congestion - DOUBT * shares.congestion.sqrt()).max(0.0);
        let doubtful = Law { overhead, congestion, ..law };

        // Find the sizes within `TIE` of the best, on a grid that includes the current size.
        let in_use = law.size;
        let lowest = -((in_use / (in_use * LEAST).max(1.0)).ln() / STEP).floor();
        let highest = ((f64::from(self.limits.max_size).min(MOST * in_use) / in_use).ln() / STEP).floor();
        let ratio_of = |index: usize| ((lowest + index as f64) * STEP).exp();
        let sizes = ((highest - lowest) as usize + 1).min(GRID);
        let mut goodputs = [0.0; GRID];
        for (index, goodput) in goodputs[..sizes].iter_mut().enumerate() {
            *goodput = self.goodput(&doubtful, ratio_of(index));
        }

        let best = goodputs.iter().fold(0.0_f64, |best, goodput| best.max(*goodput));
        let is_tie = |goodput: &f64| *goodput >= (1.0 - TIE) * best;
        let first = goodputs[..sizes].iter().position(is_tie).map_or(in_use, |index| in_use * ratio_of(index));
        let last = goodputs[..sizes].iter().rposition(is_tie).map_or(in_use, |index| in_use * ratio_of(index));
        let is_as_good = 0.97 * first <= in_use && in_use <= 1.03 * last;
        if !is_as_good {
            return in_use.clamp(first, last);
        }

        // If the overhead is clearly negligible, smaller calls are equally efficient and safer.
        let is_cheap = overhead + shares.overhead.sqrt() < 0.1;
        let smaller = 0.97 * in_use;
        if is_cheap && calls.is_multiple_of(8) && smaller >= first { smaller } else { in_use }
    }

    /// Returns the expected goodput at `ratio` times the current size, relative to the current modeled throughput.
    fn goodput(&self, law: &Law, ratio: f64) -> f64 {
        let relative = law.relative(ratio);
        let variance =
            self.noise.variance + self.estimate.level_variance + self.estimate.shares.along(law.gradient(ratio));
        let room = self.limits.latency_s.ln() - law.ln_latency + 0.5 * self.noise.variance - relative.ln();
        let in_time = normal::cumulative(room / variance.sqrt());
        ratio / relative * in_time * (1.0 - self.failures.probability(law.size * ratio))
    }
}
