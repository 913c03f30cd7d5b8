//! The normal distribution.

/// Probability that a standard normal variable is below `x`, within 7.5e-8.
///
/// Source: M. Abramowitz and I. Stegun, "Handbook of Mathematical Functions", formula 26.2.17.
pub fn cumulative(x: f64) -> f64 {
    let t = 1.0 / (1.0 + 0.231_641_9 * x.abs());
    let density = 0.398_942_280_401_432_7 * (-0.5 * x * x).exp();
    let series =
        t * (0.319_381_530 + t * (-0.356_563_782 + t * (1.781_477_937 + t * (-1.821_255_978 + t * 1.330_274_429))));
    let above = density * series;
    if x >= 0.0 { 1.0 - above } else { above }
}

#[cfg(test)]
mod tests {
    use super::cumulative;

    #[test]
    fn probabilities_are_those_of_the_tables() {
        for (x, expected) in [(0.0, 0.5), (1.0, 0.841_344_75), (-1.0, 0.158_655_25), (1.96, 0.975_002_1), (-9.0, 0.0)] {
            assert!((cumulative(x) - expected).abs() < 1e-7, "{x}: {}", cumulative(x));
        }
    }
}
