//! Fits a lane's latency model to observed calls, and tracks its uncertainty.

use super::law::{Covariance, Law};
use super::noise::Noise;

/// Uncertainty added to the shares per e-fold change in size, because the model is only locally valid.
const DISTRUST: f64 = 0.1;

/// Process noise of the shares, per call.
const OVERHEAD_DRIFT: f64 = 0.008;
const CONGESTION_DRIFT: f64 = 0.003;

/// Minimum and maximum fraction of a prediction error that is applied to the latency level.
const LEAST_GAIN: f64 = 0.04;
const GREATEST_GAIN: f64 = 0.6;

/// The latency model and its uncertainty.
///
/// Every call updates the latency level, but only exploratory sizes update the shares. Other sizes depend on the
/// level's own error, which would bias the fit (closed-loop identification; L. Ljung, "System Identification", 1999,
/// chapter 13).
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Estimate {
    pub(super) law: Law,
    /// Variance of the model's `ln_latency`.
    pub(super) level_variance: f64,
    pub(super) shares: Covariance,
    signal: TrackingSignal,
}

/// Detects a lagging latency level from prediction errors that keep the same sign.
///
/// Source: D. W. Trigg and A. G. Leach, "Exponential Smoothing with an Adaptive Response Rate", 1967.
#[derive(Clone, Copy, Debug, PartialEq)]
struct TrackingSignal {
    error: f64,
    absolute: f64,
}

impl TrackingSignal {
    const NONE: Self = Self { error: 0.0, absolute: 0.3 };

    /// Records a prediction error, and returns the fraction of it to apply to the level.
    fn gain(&mut self, error: f64) -> f64 {
        self.error += 0.15 * (error - self.error);
        self.absolute += 0.15 * (error.abs() - self.absolute);
        let signal = self.error.abs() / self.absolute.max(1e-9);
        (0.6 * signal * signal).clamp(LEAST_GAIN, GREATEST_GAIN)
    }
}

impl Estimate {
    /// Creates an estimate from the first call.
    pub(super) fn first(size: u32, latency_s: f64, noise: &Noise) -> Self {
        let ln_latency = noise.ln_mean(latency_s);
        Self {
            law: Law { size: f64::from(size), ln_latency, overhead: 0.5, congestion: 0.05 },
            level_variance: 0.1,
            shares: Covariance { overhead: 0.12, both: 0.0, congestion: 0.01 },
            signal: TrackingSignal::NONE,
        }
    }

    /// Returns the variance of the prediction for `size`, excluding per-call noise.
    pub(super) fn variance_at(&self, size: f64) -> f64 {
        self.level_variance + self.shares.along(self.law.gradient(size / self.law.size))
    }

    /// Centers the model on `size`.
    pub(super) fn recentre(&mut self, size: f64) {
        let ratio = size / self.law.size;
        let moved = (DISTRUST * ratio.ln()).powi(2);
        let mut shares = self.shares.around(&self.law, ratio);
        shares.overhead += moved;
        shares.congestion += 0.1 * moved;
        self.shares = shares.bounded();
        self.law = self.law.around(size);
        debug_assert!(self.law.ln_latency.is_finite(), "{self:?}");
    }

    /// Fits the model to one call. Set `is_settling` just after a level change, and `teaches_shares` if the size was
    /// exploratory.
    pub(super) fn learn(&mut self, size: u32, ln_mean: f64, noise: &Noise, is_settling: bool, teaches_shares: bool) {
        let (size, variance) = (f64::from(size), noise.variance);
        let most = if is_settling { (3.0 * noise.deviation()).max(1.5) } else { 3.0 * noise.deviation() };
        let error = (ln_mean - self.law.ln_latency_at(size)).clamp(-most, most);
        self.shares.overhead += OVERHEAD_DRIFT * OVERHEAD_DRIFT;
        self.shares.congestion += CONGESTION_DRIFT * CONGESTION_DRIFT;
        if !is_settling {
            let gain = self.signal.gain(error);
            self.level_variance = self.level_variance.max(gain / (1.0 - gain) * variance);
        }

        // A Kalman filter that treats the level and the shares as independent.
        let level_gain = if teaches_shares {
            let gradient = self.law.gradient(size / self.law.size);
            let [overhead, congestion] = self.shares.times(gradient);
            let total = variance + self.level_variance + self.shares.along(gradient);
            self.law.overhead += overhead / total * error;
            self.law.congestion += congestion / total * error;
            self.shares.overhead -= overhead * overhead / total;
            self.shares.both -= overhead * congestion / total;
            self.shares.congestion -= congestion * congestion / total;
            self.shares = self.shares.bounded();
            self.level_variance / total
        } else {
            self.level_variance / (variance + self.level_variance)
        };

        self.law.ln_latency += level_gain * error;
        self.law = self.law.bounded();
        self.level_variance *= 1.0 - level_gain;
        debug_assert!(self.law.ln_latency.is_finite() && self.level_variance >= 0.0, "{self:?}");
    }

    /// Discards the prediction errors from before a level change.
    pub(super) fn forget_errors(&mut self) {
        self.signal.error = 0.0;
    }
}
