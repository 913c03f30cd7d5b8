//! Models latency as a function of batch size.

/// The latency of a call of `size` items, and how it changes with the size:
///
/// `T(b) = T(size) · (overhead + work · r + congestion · r²)`, where `r = b / size`, and the three shares add up to 1.
///
/// The model is valid near `size`, which tracks the current batch size.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Law {
    pub(super) size: f64,
    /// Natural logarithm of the mean latency at `size`, in seconds.
    pub(super) ln_latency: f64,
    /// Share of the latency that is fixed overhead.
    pub(super) overhead: f64,
    /// Share that grows with the square of the size.
    pub(super) congestion: f64,
}

impl Law {
    /// Returns the latency at `ratio` times `size`, relative to the latency at `size`.
    pub(super) fn relative(&self, ratio: f64) -> f64 {
        let work = 1.0 - self.overhead - self.congestion;
        self.overhead + work * ratio + self.congestion * ratio * ratio
    }

    /// Returns the log mean latency of a call of `size` items.
    pub(super) fn ln_latency_at(&self, size: f64) -> f64 {
        self.ln_latency + self.relative(size / self.size).ln()
    }

    /// Returns the partial derivatives of log latency with respect to overhead and congestion.
    pub(super) fn gradient(&self, ratio: f64) -> [f64; 2] {
        let relative = self.relative(ratio);
        [(1.0 - ratio) / relative, (ratio * ratio - ratio) / relative]
    }

    /// Returns the same model, centered on `size`.
    pub(super) fn around(&self, size: f64) -> Self {
        let ratio = size / self.size;
        let relative = self.relative(ratio);
        Self {
            size,
            ln_latency: self.ln_latency + relative.ln(),
            overhead: self.overhead / relative,
            congestion: self.congestion * ratio * ratio / relative,
        }
        .bounded()
    }

    /// Clamps the shares so that none is negative.
    pub(super) fn bounded(self) -> Self {
        let overhead = self.overhead.clamp(0.0, 0.98);
        Self { overhead, congestion: self.congestion.clamp(0.0, 1.0 - overhead), ..self }
    }

    /// Returns the model with all latencies multiplied by `exp(ln_factor)`.
    pub(super) fn slower(self, ln_factor: f64) -> Self {
        Self { ln_latency: self.ln_latency + ln_factor, ..self }
    }

    /// Returns the model with a higher per-item cost, which makes a call of `size` items `exp(ln_factor)` times slower.
    pub(super) fn slower_per_item(self, ln_factor: f64) -> Self {
        let factor = ln_factor.exp();
        let overhead = self.overhead / factor;
        let congestion = self.congestion * (factor - self.overhead) / (1.0 - self.overhead) / factor;
        Self { ln_latency: self.ln_latency + ln_factor, overhead, congestion, ..self }.bounded()
    }
}

/// The covariance matrix of the overhead and congestion shares.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Covariance {
    pub(super) overhead: f64,
    pub(super) both: f64,
    pub(super) congestion: f64,
}

impl Covariance {
    /// Variance of the shares in this direction.
    pub(super) fn along(&self, [overhead, congestion]: [f64; 2]) -> f64 {
        overhead * overhead * self.overhead
            + 2.0 * overhead * congestion * self.both
            + congestion * congestion * self.congestion
    }

    /// The matrix times a vector.
    pub(super) fn times(&self, [overhead, congestion]: [f64; 2]) -> [f64; 2] {
        [overhead * self.overhead + congestion * self.both, overhead * self.both + congestion * self.congestion]
    }

    /// Returns the covariance after centering the model on `ratio` times its size.
    pub(super) fn around(&self, law: &Law, ratio: f64) -> Self {
        let relative = law.relative(ratio);
        let [by_overhead, by_congestion] = [1.0 - ratio, ratio * ratio - ratio];
        let square = relative * relative;

        // Rows of the Jacobian, for the new overhead and the new congestion.
        let overhead = [1.0 / relative - law.overhead * by_overhead / square, -law.overhead * by_congestion / square];
        let scaled = law.congestion * ratio * ratio;
        let congestion = [-scaled * by_overhead / square, ratio * ratio / relative - scaled * by_congestion / square];

        let [first, second] = self.times(congestion);
        Self {
            overhead: self.along(overhead),
            both: overhead[0] * first + overhead[1] * second,
            congestion: self.along(congestion),
        }
    }

    /// Caps the variances, because the shares have a bounded range.
    pub(super) fn bounded(self) -> Self {
        let overhead = (0.15 / self.overhead.max(1e-9)).min(1.0);
        let congestion = (0.03 / self.congestion.max(1e-9)).min(1.0);
        Self {
            overhead: self.overhead * overhead,
            both: self.both * (overhead * congestion).sqrt(),
            congestion: self.congestion * congestion,
        }
    }
}
