//! The result of a measurement.

use std::fmt;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde::Deserialize;

use super::failures::Failures;

/// One measurement of one contender.
#[derive(Clone, Default, Deserialize)]
pub(crate) struct Sample {
    /// Includes the denials, but not the failures.
    pub(crate) decisions: u64,
    pub(crate) denials: u64,
    /// Includes those of the warm-up.
    pub(crate) failures: Failures,
    /// One for each round trip, whatever its outcome.
    pub(crate) latencies_micros: Vec<u32>,
    pub(crate) cpu: Duration,
    /// Until the last request was sent. Redis delays its last replies to `WAITAOF` by up to 100 ms, because no later
    /// request makes it ask its replicas, and that must not count against its throughput.
    pub(crate) elapsed: Duration,
}

impl Sample {
    /// Pools several samples.
    pub(crate) fn total(samples: &[Self]) -> Self {
        let mut total = Self::default();
        for sample in samples {
            total.decisions += sample.decisions;
            total.denials += sample.denials;
            total.failures.merge(&sample.failures);
            total.latencies_micros.extend(&sample.latencies_micros);
            total.cpu += sample.cpu;
            total.elapsed += sample.elapsed;
        }
        total
    }

    /// Fails unless every request got a decision.
    pub(crate) fn all_decided(self) -> Result<Self> {
        ensure!(self.failures.is_empty(), "requests got no decision: {}", self.failures);
        Ok(self)
    }

    pub(crate) fn decisions_per_second(&self) -> f64 {
        self.decisions as f64 / self.elapsed.as_secs_f64()
    }

    /// Failures add to the CPU but not to the decisions, so a server gains nothing by shedding requests.
    pub(crate) fn cpu_micros_per_decision(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.decisions as f64
    }

    pub(crate) fn denied_percent(&self) -> f64 {
        100.0 * self.denials as f64 / self.decisions as f64
    }

    pub(crate) fn failed_percent(&self) -> f64 {
        100.0 * self.failures.count() as f64 / (self.decisions + self.failures.count()) as f64
    }

    /// The latency at a percentile below 100; `None` if no latencies were recorded.
    pub(crate) fn latency_millis(&self, percentile: usize) -> Option<f64> {
        let mut latencies = self.latencies_micros.clone();
        let rank = latencies.len().checked_sub(1)?.min(latencies.len() * percentile / 100);
        Some(f64::from(*latencies.select_nth_unstable(rank).1) / 1e3)
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cpu, denied) = (self.cpu_micros_per_decision(), self.denied_percent());
        let rate = self.decisions_per_second();
        write!(formatter, "{cpu:.2} µs, {rate:.0} decisions/s, {denied:.1} % denied")?;
        if let Some((p50, p99)) = self.latency_millis(50).zip(self.latency_millis(99)) {
            write!(formatter, ", p50 {p50:.2} ms, p99 {p99:.2} ms")?;
        }
        if self.failures.is_empty() { Ok(()) } else { write!(formatter, ", no decision: {}", self.failures) }
    }
}
