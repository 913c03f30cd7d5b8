//! Estimates a call's failure probability from its batch size.

/// Decay factor applied to past observations after each call.
const MEMORY: f64 = 0.98;

/// The prior: about one call in fifty fails, and larger calls fail more often.
const PRIOR: [f64; 2] = [-4.0, 1.0];
const PRIOR_PRECISION: [f64; 2] = [0.25, 1.0];

/// The reference size, at which the log odds equal the intercept.
const USUAL_SIZE: f64 = 30.0;

/// Models the failure probability as a non-decreasing logistic function of the log size.
///
/// Source: online Bayesian logistic regression with forgetting; C. Bishop, "Pattern Recognition and Machine Learning", 2006, section 4.5.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Failures {
    /// Log odds at the reference size, and their slope with respect to the log size.
    odds: f64,
    growth: f64,
    /// The precision matrix: the entry for `odds`, the cross term and the entry for `growth`.
    precision: [f64; 3],
}

impl Failures {
    pub(super) const UNKNOWN: Self =
        Self { odds: PRIOR[0], growth: 0.5, precision: [PRIOR_PRECISION[0], 0.0, PRIOR_PRECISION[1]] };

    /// Returns the probability that a call of `size` items fails.
    pub(super) fn probability(&self, size: f64) -> f64 {
        1.0 / (1.0 + (-(self.odds + self.growth * (size / USUAL_SIZE).ln())).exp())
    }

    pub(super) fn observe(&mut self, size: u32, has_failed: bool) {
        let x = (f64::from(size.max(1)) / USUAL_SIZE).ln();
        let expected = self.probability(f64::from(size.max(1)));
        let weight = (expected * (1.0 - expected)).max(0.02);

        // Decay old evidence toward the prior.
        let [odds_prior, growth_prior] = PRIOR_PRECISION.map(|precision| (1.0 - MEMORY) * precision);
        let [odds, both, growth] = self.precision;
        self.precision = [
            MEMORY * odds + odds_prior + weight,
            MEMORY * both + weight * x,
            MEMORY * growth + growth_prior + weight * x * x,
        ];

        let surprise = f64::from(u8::from(has_failed)) - expected;
        let odds_slope = surprise + odds_prior * (PRIOR[0] - self.odds);
        let growth_slope = surprise * x + growth_prior * (PRIOR[1] - self.growth);
        let [odds, both, growth] = self.precision;
        let determinant = odds * growth - both * both;
        self.odds = (self.odds + (growth * odds_slope - both * growth_slope) / determinant).clamp(-8.0, 3.0);
        self.growth = (self.growth + (odds * growth_slope - both * odds_slope) / determinant).clamp(0.0, 5.0);
        debug_assert!(self.odds.is_finite() && self.growth.is_finite(), "{self:?}");
    }
}
