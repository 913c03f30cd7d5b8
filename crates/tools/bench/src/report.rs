//! Tables and plots of measurements.

use std::path::Path;

use anyhow::Result;
use tollgate_table::{Column, Style};

use crate::load::Measured;
use crate::plot;

/// Writes a plot, if one is wanted.
pub(crate) fn write_plot(file: Option<&Path>, title: &str, figures: &[(String, f64)]) -> Result<()> {
    Ok(file.map_or(Ok(()), |file| std::fs::write(file, plot::bars(title, figures)))?)
}

/// A Markdown table without the columns whose cells are all empty.
pub(crate) fn filled_columns<const N: usize>(columns: [Column<'_>; N], rows: &[[String; N]]) -> String {
    let filled: Vec<usize> = (0..N).filter(|index| rows.iter().any(|cells| !cells[*index].is_empty())).collect();
    let columns: Vec<_> = filled.iter().map(|index| columns[*index]).collect();
    let rows = rows.iter().map(|cells| filled.iter().map(|index| cells[*index].clone()).collect());
    tollgate_table::render_rows(&columns, rows, Style::Markdown)
}

pub(crate) fn median(mut all: Vec<Measured>) -> Measured {
    all.sort_by(|left, right| left.requests_per_second().total_cmp(&right.requests_per_second()));
    all.swap_remove(all.len() / 2)
}

pub(crate) fn print_table(rows: &[(&str, &Measured)]) {
    let columns = [
        Column::Name(""),
        Column::Number("requests/s"),
        Column::Number("p50 µs"),
        Column::Number("p99 µs"),
        Column::Number("CPU µs/decision"),
        Column::Number("ratio"),
    ];
    let base = rows.first().map_or(f64::NAN, |(_, measured)| measured.cpu_micros_per_request());
    let row = |(name, measured): &(&str, &Measured)| {
        [
            (*name).to_owned(),
            format!("{:.0}", measured.requests_per_second()),
            measured.micros(0.5).to_string(),
            measured.micros(0.99).to_string(),
            format!("{:.1}", measured.cpu_micros_per_request()),
            format!("{:.2}", measured.cpu_micros_per_request() / base),
        ]
    };

    println!("{}", tollgate_table::render(columns, rows.iter().map(row), Style::Markdown));
}
