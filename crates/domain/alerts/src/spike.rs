//! Detects spikes in a rate. The score is a cumulative sum (Page, "Continuous inspection schemes", Biometrika 1954) of
//! the rate's distance from an exponentially weighted mean, in standard deviations.

/// Number of values observed before detection starts: 30 minutes at one value every ten seconds.
pub(crate) const WARM_UP: u32 = 180;

/// Decay rate of the history. The half-life is about an hour, so the mean follows daily traffic patterns.
const FORGETTING: f64 = 0.002;

/// Sustained deviation above the mean that is tolerated, in standard deviations. A smaller slack would alert on an
/// ordinary midday peak.
pub(crate) const SLACK: f64 = 2.0;

/// Maximum contribution of one value, so that a single outlier is not a spike.
pub(crate) const MOST: f64 = 8.0;

/// Score threshold of a spike: about four extreme values, or twenty at three standard deviations above the mean.
pub(crate) const FIRE: f64 = 20.0;

/// Maximum score, so that the alert resolves soon after the spike ends.
pub(crate) const CEILING: f64 = 2.0 * FIRE;

/// Minimum standard deviation, relative to the mean and absolute. A small rise in a constant rate is not a spike.
const LEAST_SHARE: f64 = 0.1;
pub(crate) const LEAST: f64 = 1.0;

/// A spike detector for one rate.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Spike {
    seen: u32,
    mean: f64,
    variance: f64,
    sum: f64,
}

impl Spike {
    /// Returns the score: 0 for a normal rate or during warm-up, and above 20 for a spike.
    #[must_use]
    pub fn score(&self) -> f64 {
        self.sum
    }

    /// Records the next value and returns the [score](Self::score).
    pub fn next(&mut self, value: f64) -> f64 {
        if !value.is_finite() {
            return self.sum;
        }

        if self.seen >= WARM_UP {
            let deviation = self.variance.sqrt().max(self.mean * LEAST_SHARE).max(LEAST);
            let excess = ((value - self.mean) / deviation - SLACK).min(MOST);
            self.sum = (self.sum + excess).clamp(0.0, CEILING);
        }

        // Weight the first values equally.
        let weight = FORGETTING.max(1.0 / f64::from(self.seen.saturating_add(1)));
        let distance = value - self.mean;
        self.mean += weight * distance;
        self.variance = (1.0 - weight) * (self.variance + weight * distance * distance);
        self.seen = self.seen.saturating_add(1);
        debug_assert!((0.0..=CEILING).contains(&self.sum), "a score of {}", self.sum);
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A rate that goes up and down by a tenth, as often as this.
    fn usual(values: usize) -> impl Iterator<Item = f64> {
        (0..values).map(|index| 100.0 + 10.0 * (f64::from((index % 7) as u8) - 3.0) / 3.0)
    }

    /// Values of some days, each with a noon and a night.
    fn days(days: u32) -> Vec<f64> {
        let steps = 8_640;
        let value = |step: u32| {
            let hour = f64::from(step) / f64::from(steps) * std::f64::consts::TAU;
            let jitter = f64::from(step * 7_919 % 101) / 1_000.0 - 0.05;
            100.0 * (1.0 + 0.6 * hour.sin()) * (1.0 + jitter)
        };
        (0..days * steps).map(value).collect()
    }

    /// The history of so many usual values.
    fn learned_from(values: usize) -> Spike {
        let mut spike = Spike::default();
        for value in usual(values) {
            spike.next(value);
        }
        spike
    }

    /// The greatest score of these values, after those of half an hour or more that were learned from.
    fn greatest(learned: usize, values: impl IntoIterator<Item = f64>) -> f64 {
        let mut spike = learned_from(learned);
        values.into_iter().map(|value| spike.next(value)).fold(0.0, f64::max)
    }

    #[test]
    fn a_rate_far_above_its_history_is_a_spike_and_any_other_is_not() {
        let cases = [
            ("as usual", 200, usual(1_000).collect(), false),
            ("three times as much, for half a minute", 200, vec![300.0; 3], true),
            ("a single value", 200, vec![10_000.0], false),
            ("half as much again, for five minutes", 200, vec![150.0; 30], true),
            ("less", 200, vec![0.0; 100], false),
            ("during the warm-up", 100, vec![300.0; 79], false),
            ("slowly more", 200, (0..2_000).map(|index| 100.0 + f64::from(index) / 100.0).collect(), false),
            ("a day that is busier at noon, and the next", 200, days(2), false),
            ("no number", 200, vec![f64::NAN, f64::INFINITY, f64::NEG_INFINITY], false),
        ];
        for (claim, learned, values, is_spike) in cases {
            let score = greatest(learned, values);
            assert_eq!(score > FIRE, is_spike, "{claim}: {score}");
        }
    }

    #[test]
    fn a_spike_is_over_soon_and_a_new_level_is_learned() {
        let mut spike = learned_from(200);
        assert!([300.0; 100].map(|value| spike.next(value))[99] > FIRE);
        assert!(usual(60).map(|value| spike.next(value)).any(|score| score == 0.0), "over in ten minutes");
        let learned = (0..20_000).map(|_| spike.next(200.0)).skip(19_000).fold(0.0, f64::max);
        assert!(learned < FIRE, "the new level is usual: {learned}");
    }
}
