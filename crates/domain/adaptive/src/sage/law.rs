//! Models latency as a function of batch size.

/// The latency of a call of `size` items, and how it changes with the size:
///
/// `T(b) = T(size) · (overhead + work · r + congestion · r²)`, where `r = b / size`, and the three shares add up to 1.
///
/// It holds near `size`, which moves with the size in use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Law {
    pub(super) size: f64,
    /// Natural logarithm of the mean latency at `size`, in seconds.
    pub(super) ln_latency: f64,
    /// Share of the latency that every call costs, however small.
    pub(super) overhead: f64,
    /// Share that grows with the square of the size.
    pub(super) congestion: f64,
}

impl Law {
    /// Latency at `ratio` times the size, relative to that at the size.
    pub(super) fn relative(&self, ratio: f64) -> f64 {
        let work = 1.0 - self.overhead - self.congestion;
        self.overhead + work * ratio + self.congestion * ratio * ratio
    }

    /// Logarithm of the mean latency of a call of so many items.
    pub(super) fn ln_latency_at(&self, size: f64) -> f64 {
        self.ln_latency + self.relative(size / self.size).ln()
    }

    /// Change of that logarithm with the overhead, and with the congestion.
    pub(super) fn gradient(&self, ratio: f64) -> [f64; 2] {
        let relative = self.relative(ratio);
        [(1.0 - ratio) / relative, (ratio * ratio - ratio) / relative]
    }

    /// The same law, written around another size.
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

    /// With shares that can be: none is negative.
    pub(super) fn bounded(self) -> Self {
        let overhead = self.overhead.clamp(0.0, 0.98);
        Self { overhead, congestion: self.congestion.clamp(0.0, 1.0 - overhead), ..self }
    }

    /// The law after everything has become slower by a factor, given as its logarithm.
    pub(super) fn slower(self, ln_factor: f64) -> Self {
        Self { ln_latency: self.ln_latency + ln_factor, ..self }
    }

    /// The law after each item has become slower, by as much as makes a call of `size` slower by that factor.
    pub(super) fn slower_per_item(self, ln_factor: f64) -> Self {
        let factor = ln_factor.exp();
        let overhead = self.overhead / factor;
        let congestion = self.congestion * (factor - self.overhead) / (1.0 - self.overhead) / factor;
        Self { ln_latency: self.ln_latency + ln_factor, overhead, congestion, ..self }.bounded()
    }
}

/// A symmetric matrix: the uncertainty of the two shares.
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

    /// After the shares were written around another size, `ratio` times as large.
    pub(super) fn around(&self, law: &Law, ratio: f64) -> Self {
        let relative = law.relative(ratio);
        let [by_overhead, by_congestion] = [1.0 - ratio, ratio * ratio - ratio];
        let square = relative * relative;

        // Rows of the derivative: of the new overhead, and of the new congestion.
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

    /// No more uncertain than the shares can be.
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
