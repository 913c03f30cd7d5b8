//! A lane's rate of successful items.

use std::time::Duration;

/// The time constant of the average, in seconds. It spans a call at the default latency target.
const DECAY_S: f64 = 10.0;

/// An exponentially weighted moving average of successful items per second.
#[derive(Default)]
pub(crate) struct Goodput {
    per_second: f64,
    updated: Duration,
}

impl Goodput {
    pub(crate) fn add(&mut self, items: u32, now: Duration) {
        *self = Self { per_second: self.per_second(now) + f64::from(items) / DECAY_S, updated: now };
    }

    pub(crate) fn per_second(&self, now: Duration) -> f64 {
        self.per_second * (-now.saturating_sub(self.updated).as_secs_f64() / DECAY_S).exp()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goodput_follows_a_steady_rate_and_decays_when_idle() {
        let mut goodput = Goodput::default();
        (1..=600).for_each(|tenth| goodput.add(5, Duration::from_millis(tenth * 100)));
        assert!((goodput.per_second(Duration::from_secs(60)) - 50.0).abs() < 0.5);
        assert!(goodput.per_second(Duration::from_secs(180)) < 0.001);
    }
}
