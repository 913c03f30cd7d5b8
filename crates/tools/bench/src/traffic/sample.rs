//! The result of a closed-loop measurement.

use std::fmt;
use std::time::Duration;

/// One measurement of one contender.
#[derive(Clone, Default)]
pub(crate) struct Sample {
    /// Includes the denials.
    pub(crate) decisions: u64,
    pub(crate) denials: u64,
    pub(crate) cpu: Duration,
    pub(crate) elapsed: Duration,
    /// The last response on each connection.
    pub(crate) responses: Vec<Vec<u8>>,
}

impl Sample {
    pub(crate) fn cpu_micros_per_decision(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.decisions as f64
    }

    pub(crate) fn denied_percent(&self) -> f64 {
        100.0 * self.denials as f64 / self.decisions as f64
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cpu, denied) = (self.cpu_micros_per_decision(), self.denied_percent());
        let rate = self.decisions as f64 / self.elapsed.as_secs_f64();
        write!(formatter, "{cpu:.2} µs, {rate:.0} decisions/s, {denied:.1} % denied")
    }
}
