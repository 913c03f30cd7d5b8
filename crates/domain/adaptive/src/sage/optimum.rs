//! Finds the batch size with the highest expected goodput.

use super::estimate::Estimate;
use super::failures::Failures;
use super::law::Law;
use super::noise::Noise;
use crate::{LaneLimits, normal};

/// Step between two sizes that are compared, as a logarithm.
const STEP: f64 = 0.05;

/// The largest size that is looked at, and the smallest, relative to the one in use.
const MOST: f64 = 2.2;
const LEAST: f64 = 0.1;

/// The most sizes that are compared: from the smallest to the largest by these steps.
const GRID: usize = 64;

/// Goodput that is given up rather than to change the size.
const TIE: f64 = 0.005;

/// Standard deviations of doubt about the shares: noisy calls say little of the overhead, and then larger ones get the benefit of the
/// doubt; congestion must be proven before it shrinks the size.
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
    /// The best size: the one in use if that is about as good.
    pub(super) fn size(&self, calls: u32) -> f64 {
        let (law, shares) = (self.estimate.law, self.estimate.shares);
        let optimism = OPTIMISM * (self.noise.variance / 0.12).min(1.0);
        let overhead = (law.overhead + optimism * shares.overhead.sqrt()).min(0.98);
        let congestion = (law.congestion - DOUBT * shares.congestion.sqrt()).max(0.0);
        let doubtful = Law { overhead, congestion, ..law };

        // The sizes within a tie of the best, on a grid that has the present size itself.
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

        // Where calls surely cost next to nothing, smaller ones are as good, and safer.
        let is_cheap = overhead + shares.overhead.sqrt() < 0.1;
        let smaller = 0.97 * in_use;
        if is_cheap && calls.is_multiple_of(8) && smaller >= first { smaller } else { in_use }
    }

    /// Goodput at `ratio` times the size in use, relative to that of the law alone.
    fn goodput(&self, law: &Law, ratio: f64) -> f64 {
        let relative = law.relative(ratio);
        let variance =
            self.noise.variance + self.estimate.level_variance + self.estimate.shares.along(law.gradient(ratio));
        let room = self.limits.latency_s.ln() - law.ln_latency + 0.5 * self.noise.variance - relative.ln();
        let in_time = normal::cumulative(room / variance.sqrt());
        ratio / relative * in_time * (1.0 - self.failures.probability(law.size * ratio))
    }
}
