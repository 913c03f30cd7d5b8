//! Scales adaptive limits down while nodes are under load.

use std::time::Duration;

/// Maps a load signal, such as latency or CPU usage, to a scale factor for adaptive limits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LoadRule {
    /// Reading up to which limits are not reduced.
    pub from: f64,
    /// Reading at which the factor reaches `least`; greater than `from`.
    pub to: f64,
    /// Minimum scale factor, in thousandths: 1 to 1,000.
    pub least: u64,
}

/// Step of the scale factor, in thousandths. It is coarse because each change affects every shard.
const STEP: u64 = 100;

/// Minimum interval between increases of the scale factor.
const RISES_EVERY: Duration = Duration::from_secs(10);

impl LoadRule {
    /// Returns the scale factor for a reading, in thousandths.
    pub fn part(&self, reading: f64) -> u64 {
        if reading.is_nan() || reading <= self.from {
            return 1_000;
        }
        let share = ((reading - self.from) / (self.to - self.from)).clamp(0.0, 1.0);
        let cut = share * 1_000_u64.saturating_sub(self.least) as f64;
        1_000 - (cut as u64).min(1_000 - self.least.clamp(1, 1_000))
    }
}

/// Returns the next scale factor in thousandths, or `None` to keep `now`, which has applied for `lasted`.
///
/// The factor drops to `wanted` immediately, and recovers in steps.
pub fn next_part(now: u64, wanted: u64, lasted: Duration) -> Option<u64> {
    let lower = (wanted / STEP * STEP).max(STEP.min(wanted)).max(1);
    if lower < now {
        return Some(lower);
    }
    let higher = (now / STEP + 1) * STEP;
    (higher <= wanted && lasted >= RISES_EVERY).then_some(higher)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_load_leaves_less() {
        let rule = LoadRule { from: 50.0, to: 90.0, least: 200 };
        let readings =
            [(0.0, 1_000), (50.0, 1_000), (70.0, 600), (90.0, 200), (1e300, 200), (f64::NAN, 1_000), (-1.0, 1_000)];
        for (reading, expected) in readings {
            assert_eq!(rule.part(reading), expected, "{reading}");
        }
    }

    #[test]
    fn parts_fall_at_once_and_rise_slowly() {
        for (now, wanted, seconds, expected) in [
            (1_000, 1_000, 60, None),
            (1_000, 950, 0, Some(900)),
            (1_000, 640, 0, Some(600)),
            (600, 690, 60, None),
            (600, 1_000, 9, None),
            (600, 1_000, 10, Some(700)),
            (600, 50, 0, Some(50)),
            (50, 1_000, 10, Some(100)),
        ] {
            assert_eq!(next_part(now, wanted, Duration::from_secs(seconds)), expected, "{now} to {wanted}");
        }
    }
}
