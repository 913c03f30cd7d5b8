//! Reduces the samples of each row to a line of the table.

use anyhow::{Context, Result, ensure};
use tollgate_table::{Column, Style};

use super::contender::Samples;
use super::rows::Row;
use crate::install::BASELINE;
use crate::spread::Spread;
use crate::traffic::sample::Sample;

/// The result of a row.
pub(super) struct Comparison {
    pub(super) row: &'static Row,
    tollgate: Summary,
    peer: Summary,
    baseline: Option<Summary>,
    floor: Option<Summary>,
}

impl Comparison {
    /// # Errors
    /// A sample does not measure the row's workload.
    pub(super) fn new(row: &'static Row, Samples { tollgate, peer, baseline, floor }: &Samples) -> Result<Self> {
        let summary = |name: &str, samples: &[Sample]| {
            for sample in samples {
                let Sample { decisions, denials, cpu, .. } = *sample;
                ensure!(decisions > denials && !cpu.is_zero(), "{name} allowed nothing or used no measurable CPU");
                let is_expected = (denials > 0) == row.workload.expects_denials;
                ensure!(is_expected, "{name} unexpectedly denied {denials} of {decisions} requests");
            }
            Ok(Summary::of(samples))
        };

        // The floor replays a few of Tollgate's responses, which may all be denials if the row has any.
        let is_valid = |sample: &Sample| !sample.cpu.is_zero() && (row.workload.expects_denials || sample.denials == 0);
        ensure!(floor.iter().all(is_valid), "the floor unexpectedly denied requests or used no measurable CPU");
        Ok(Self {
            row,
            tollgate: summary("Tollgate", tollgate)?.context("no samples of Tollgate")?,
            peer: summary("the peer", peer)?.context("no samples of the peer")?,
            baseline: summary("the baseline", baseline)?,
            floor: Summary::of(floor),
        })
    }

    /// Tollgate's median CPU divided by the peer's.
    pub(super) fn ratio(&self) -> f64 {
        self.tollgate.cpu_micros.median / self.peer.cpu_micros.median
    }

    fn cells(&self) -> [String; 9] {
        let Self { row, tollgate, peer, baseline, floor } = self;
        let floor = floor.as_ref().map(|floor| floor.cpu_micros.median / peer.cpu_micros.median);
        let verdict = |target| format!("≤ {target:.2}, {}", if self.ratio() <= target { "met" } else { "missed" });
        let contenders = [tollgate, peer].into_iter().chain(baseline);
        let denied: Vec<String> = contenders.map(|summary| format!("{:.0}", summary.denied_percent)).collect();
        [
            format!("{} (`{}`)", row.title, row.name),
            row.peer.title().to_owned(),
            tollgate.cpu_micros.to_string(),
            peer.cpu_micros.to_string(),
            baseline.as_ref().map(|baseline| baseline.cpu_micros.to_string()).unwrap_or_default(),
            format!("{:.2}", self.ratio()),
            floor.map(|ratio| format!("{ratio:.2}")).unwrap_or_default(),
            row.target.map(verdict).unwrap_or_default(),
            denied.join(" / "),
        ]
    }
}

/// The results in Markdown.
pub(super) fn table(comparisons: &[Comparison]) -> String {
    let baseline = format!("`{BASELINE}` µs");
    let columns = [
        Column::Name("Workload"),
        Column::Name("Peer"),
        Column::Number("Tollgate µs"),
        Column::Number("Peer µs"),
        Column::Number(&baseline),
        Column::Number("Ratio"),
        Column::Number("Floor"),
        Column::Name("Target"),
        Column::Number("Denied %"),
    ];
    tollgate_table::render(columns, comparisons.iter().map(Comparison::cells), Style::Markdown)
}

/// A contender's results over all rounds.
struct Summary {
    cpu_micros: Spread,
    denied_percent: f64,
}

impl Summary {
    fn of(samples: &[Sample]) -> Option<Self> {
        let cpu_micros = Spread::of(samples.iter().map(Sample::cpu_micros_per_decision))?;
        let denied_percent = samples.iter().map(Sample::denied_percent).sum::<f64>() / samples.len() as f64;
        Some(Self { cpu_micros, denied_percent })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::rows::ROWS;
    use super::*;

    fn compare(name: &str, tollgate: &[u64], peer: &[u64], denials: u64) -> Result<String> {
        let sample = |micros: &u64| Sample {
            decisions: 1_000,
            denials,
            cpu: Duration::from_millis(*micros),
            ..Sample::default()
        };
        let [tollgate, peer] = [tollgate, peer].map(|micros| micros.iter().map(sample).collect::<Vec<_>>());
        let floor = vec![Sample { denials: if denials > 0 { 1_000 } else { 0 }, ..sample(&3) }];
        let samples = Samples { tollgate, peer, baseline: Vec::new(), floor };
        let row = ROWS.iter().find(|row| row.name == name).unwrap();
        Ok(Comparison::new(row, &samples)?.cells()[2..].join("|"))
    }

    #[test]
    fn the_ratio_of_the_medians_is_held_against_the_target() {
        let met = "6.00 (5.00–9.00)|12.0 (11.0–30.0)||0.50|0.25|≤ 0.75, met|0 / 0";
        assert_eq!(compare("one", &[9, 5, 6], &[12, 30, 11], 0).unwrap(), met);
        let missed = "150 (100–200)|50.0 (50.0–50.0)||3.00|0.06|≤ 1.00, missed|43 / 43";
        assert_eq!(compare("zipf", &[200, 100], &[50, 50], 430).unwrap(), missed);
    }

    #[test]
    fn implausible_samples_give_no_figure() {
        for (name, micros, denials) in [("one", 5, 1), ("zipf", 5, 0), ("zipf", 5, 1_000), ("one", 0, 0)] {
            assert!(compare(name, &[micros], &[5], denials).is_err(), "{name}, {micros}, {denials}");
        }
    }
}
