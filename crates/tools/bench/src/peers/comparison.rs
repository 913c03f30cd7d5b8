//! Reduces the samples of a row to its result, and checks that they are comparable.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};

use super::contender::Contender;
use super::rows::Row;
use crate::spread::Spread;
use crate::traffic::sample::Sample;

/// A denial needs no write, so contenders must deny about the same share. Window boundaries and refills still differ.
const MAX_DENIED_DIFFERENCE_PERCENT: f64 = 3.0;

/// The samples of each contender in a row.
pub(super) type Samples = BTreeMap<Contender, Vec<Sample>>;

/// The result of a row.
pub(super) struct Comparison {
    pub(super) row: &'static Row,
    /// Empty if the row failed.
    pub(super) summaries: BTreeMap<Contender, Summary>,
}

/// A contender's results over all rounds.
pub(super) struct Summary {
    /// The median of the rounds.
    pub(super) decisions_per_second: f64,
    pub(super) cpu_micros: Spread,
    pub(super) total: Sample,
}

impl Comparison {
    /// # Errors
    /// Tollgate and the peer denied different shares of the requests.
    pub(super) fn new(row: &'static Row, samples: &Samples) -> Result<Self> {
        let mut summaries = BTreeMap::new();
        for (contender, samples) in samples {
            let spread = |figure: fn(&Sample) -> f64| Spread::of(samples.iter().map(figure)).context("no samples");
            let decisions_per_second = spread(Sample::decisions_per_second)?.median;
            let cpu_micros = spread(Sample::cpu_micros_per_decision)?;
            summaries.insert(*contender, Summary { decisions_per_second, cpu_micros, total: Sample::total(samples) });
        }

        let total = |contender| Some(&summaries.get(&contender)?.total);
        if let Some((tollgate, peer)) = total(Contender::Tollgate).zip(total(Contender::Peer)) {
            // Failures shift the share. The table must show them, instead of only a failed row.
            let tolerance = MAX_DENIED_DIFFERENCE_PERCENT + tollgate.failed_percent() + peer.failed_percent();
            let (tollgate, peer) = (tollgate.denied_percent(), peer.denied_percent());
            let is_comparable = (tollgate - peer).abs() <= tolerance;
            ensure!(is_comparable, "Tollgate denied {tollgate:.1}% of the requests, but the peer {peer:.1}%");
        }
        Ok(Self { row, summaries })
    }

    pub(super) fn failed(row: &'static Row) -> Self {
        Self { row, summaries: BTreeMap::new() }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.summaries.is_empty()
    }

    /// Tollgate's median CPU divided by that of `other`; `None` unless both were measured.
    pub(super) fn ratio(&self, other: Contender) -> Option<f64> {
        let median = |contender| Some(self.summaries.get(&contender)?.cpu_micros.median);
        Some(median(Contender::Tollgate)? / median(other)?)
    }
}

/// Rejects a sample that does not measure the row's workload.
pub(super) fn plausible(row: &Row, sample: Sample) -> Result<Sample> {
    ensure!(sample.decisions > sample.denials && !sample.cpu.is_zero(), "allowed nothing or used no CPU: {sample}");
    ensure!(row.workload.may_deny || sample.denials == 0, "unexpectedly denied {} requests", sample.denials);
    Ok(sample)
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use super::super::rows::ROWS;
    use super::*;

    pub(in crate::peers) fn row(name: &str) -> &'static Row {
        ROWS.iter().find(|row| row.name == name).unwrap()
    }

    /// A thousand decisions that take `micros` of CPU each on one core, with latencies of 1 to 100 ms.
    pub(in crate::peers) fn sample(micros: u64, denials: u64) -> Sample {
        let (cpu, latencies_micros) = (Duration::from_millis(micros), (1..=100).map(|millis| millis * 1_000).collect());
        Sample { decisions: 1_000, denials, cpu, elapsed: cpu, latencies_micros, ..Sample::default() }
    }

    #[test]
    fn implausible_samples_give_no_figure() {
        for (name, micros, denials) in [("one", 5, 1), ("zipf", 5, 1_000), ("one", 0, 0)] {
            assert!(plausible(row(name), sample(micros, denials)).is_err(), "{name}, {micros}, {denials}");
        }
    }

    #[test]
    fn tollgate_and_the_peer_must_deny_about_the_same_share() {
        for (denials, failures, is_comparable) in [(0, 0, false), (480, 0, true), (540, 0, false), (540, 100, true)] {
            let mut tollgate = sample(5, denials);
            tollgate.failures.add("status 503", failures);
            let samples = [(Contender::Tollgate, vec![tollgate]), (Contender::Peer, vec![sample(5, 500)])];
            assert_eq!(Comparison::new(row("fixed-100"), &samples.into()).is_ok(), is_comparable, "{denials}");
        }
    }
}
