//! Fits a lane's latency model to observed calls, and tracks its uncertainty.

use super::law::{Covariance, Law};
use super::noise::Noise;

/// Distrust of the shares for each e-fold by which the size moves: the law is only true near its size.
const DISTRUST: f64 = 0.1;

/// Drift of the shares, from call to call.
const OVERHEAD_DRIFT: f64 = 0.008;
const CONGESTION_DRIFT: f64 = 0.003;

/// Least and greatest part of an error by which the level follows.
const LEAST_GAIN: f64 = 0.04;
const GREATEST_GAIN: f64 = 0.6;

/// The law, and how sure it is.
///
/// The level follows each call. The shares learn only from sizes that were chosen for it: others depend on the level's own error, and would
/// teach the error (closed-loop identification; L. Ljung, "System Identification", 1999, chapter 13).
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Estimate {
    pub(super) law: Law,
    /// Variance of the law's `ln_latency`.
    pub(super) level_variance: f64,
    pub(super) shares: Covariance,
    signal: TrackingSignal,
}

/// Errors that go on in one direction mean that the level lags.
///
/// Source: D. W. Trigg and A. G. Leach, "Exponential Smoothing with an Adaptive Response Rate", 1967.
#[derive(Clone, Copy, Debug, PartialEq)]
struct TrackingSignal {
    error: f64,
    absolute: f64,
}

impl TrackingSignal {
    const NONE: Self = Self { error: 0.0, absolute: 0.3 };

    /// The part of an error by which the level is to follow.
    fn gain(&mut self, error: f64) -> f64 {
        self.error += 0.15 * (error - self.error);
        self.absolute += 0.15 * (error.abs() - self.absolute);
        let signal = self.error.abs() / self.absolute.max(1e-9);
        (0.6 * signal * signal).clamp(LEAST_GAIN, GREATEST_GAIN)
    }
}

impl Estimate {
    /// After the first call.
    pub(super) fn first(size: u32, latency_s: f64, noise: &Noise) -> Self {
        let ln_latency = noise.ln_mean(latency_s);
        Self {
            law: Law { size: f64::from(size), ln_latency, overhead: 0.5, congestion: 0.05 },
            level_variance: 0.1,
            shares: Covariance { overhead: 0.12, both: 0.0, congestion: 0.01 },
            signal: TrackingSignal::NONE,
        }
    }

    /// Variance of what it expects of a call of this size, without the noise of the call.
    pub(super) fn variance_at(&self, size: f64) -> f64 {
        self.level_variance + self.shares.along(self.law.gradient(size / self.law.size))
    }

    /// The law is wanted around another size from here on.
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

    /// Learns from the latency of a call. `is_settling` while the level is new; `teaches_shares` where the size was chosen to learn from it.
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

        // A Kalman filter, whose level and shares are independent of each other.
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
