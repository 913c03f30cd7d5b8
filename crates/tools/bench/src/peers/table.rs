//! The results as Markdown tables.

use tollgate_table::Column;

use super::comparison::{Comparison, Summary};
use super::contender::Contender;
use crate::report::filled_columns;

const COLUMNS: [Column<'_>; 12] = [
    Column::Name("Workload"),
    Column::Name("Peer"),
    Column::Number("Decisions/s"),
    Column::Number("p50 ms"),
    Column::Number("p99 ms"),
    Column::Number("Tollgate µs"),
    Column::Number("Peer µs"),
    Column::Number("CPU ratio"),
    Column::Number("Baseline µs"),
    Column::Number("Ratio to baseline"),
    Column::Number("Denied %"),
    Column::Number("No decision"),
];

/// A heading and a table for each group of rows.
pub(super) fn tables(comparisons: &[Comparison]) -> String {
    let groups = comparisons.chunk_by(|left, right| left.row.group == right.row.group);
    groups
        .map(|group| format!("### {}\n\n{}", group[0].row.group.heading(), table(group)))
        .collect::<Vec<_>>()
        .join("\n")
}

pub(super) fn table(comparisons: &[Comparison]) -> String {
    filled_columns(COLUMNS, &comparisons.iter().map(cells).collect::<Vec<_>>())
}

fn cells(comparison: &Comparison) -> [String; 12] {
    let Comparison { row, summaries } = comparison;
    let cpu = |contender| summaries.get(&contender).map(|summary| summary.cpu_micros.to_string()).unwrap_or_default();
    let ratio = |contender| comparison.ratio(contender).map(|ratio| format!("{ratio:.2}")).unwrap_or_default();
    let of_each = |cell: &dyn Fn(&Summary) -> String| summaries.values().map(cell).collect::<Vec<_>>().join(" / ");
    let latency = |percentile| of_each(&|summary| millis(summary.total.latency_millis(percentile)));
    let throughput = of_each(&|summary| format!("{:.0}", summary.decisions_per_second));
    [
        format!("{} (`{}`)", row.title, row.name),
        if summaries.contains_key(&Contender::Peer) { row.peer.title().to_owned() } else { String::new() },
        if row.workload.per_second.is_none() { throughput } else { String::new() },
        latency(50),
        latency(99),
        if comparison.has_failed() { "failed".to_owned() } else { cpu(Contender::Tollgate) },
        cpu(Contender::Peer),
        ratio(Contender::Peer),
        cpu(Contender::Baseline),
        ratio(Contender::Baseline),
        of_each(&|summary| format!("{:.0}", summary.total.denied_percent())),
        of_each(&|summary| summary.total.failures.to_string()),
    ]
}

/// At least two significant digits.
fn millis(latency: Option<f64>) -> String {
    let format = |millis: f64| format!("{millis:.*}", usize::from(millis < 10.0) + usize::from(millis < 1.0));
    latency.map(format).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::super::comparison::tests::{row, sample};
    use super::*;

    fn line(name: &str, samples: [(Contender, &[u64]); 2], denials: u64) -> String {
        let mut samples = samples
            .map(|(contender, micros)| (contender, Vec::from_iter(micros.iter().map(|each| sample(*each, denials)))));
        samples[0].1.iter_mut().for_each(|sample| sample.failures.add("status 503", 2));
        cells(&Comparison::new(row(name), &samples.into()).unwrap())[2..].join("|")
    }

    #[test]
    fn a_saturated_row_has_the_median_throughput_and_cpu() {
        let expected =
            "166667 / 83333|51 / 51|100 / 100|6.00 (5.00–9.00)|12.0 (11.0–30.0)|0.50|||0 / 0|6 × status 503 / 0";
        assert_eq!(line("one", [(Contender::Tollgate, &[9, 5, 6]), (Contender::Peer, &[12, 30, 11])], 0), expected);
    }

    #[test]
    fn a_paced_row_has_no_throughput() {
        let samples: [(_, &[u64]); 2] = [(Contender::Tollgate, &[200, 100]), (Contender::Peer, &[50])];
        let expected = "|51 / 51|100 / 100|150 (100–200)|50.0|3.00|||43 / 43|4 × status 503 / 0";
        assert_eq!(line("paced-fixed-5", samples, 430), expected);
    }

    #[test]
    fn a_baseline_has_its_figures_in_the_same_row() {
        let expected = "50000 / 25000|51 / 51|100 / 100|20.0|||40.0|0.50|0 / 0|2 × status 503 / 0";
        assert_eq!(line("one", [(Contender::Tollgate, &[20]), (Contender::Baseline, &[40])], 0), expected);
    }
}
