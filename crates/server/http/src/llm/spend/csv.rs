//! Writes a spend report as CSV (RFC 4180).

use tollgate_api::SpendAnswer;
use tollgate_job_service::csv_row;

use crate::reports::{byte_order_mark, label_cell};

/// The columns after the dimensions.
const COLUMNS: [&str; 10] = [
    "calls",
    "unpriced_calls",
    "estimated_calls",
    "input_tokens",
    "cached_input_tokens",
    "output_tokens",
    "cost_micros",
    "cost_usd",
    "since",
    "until",
];

/// Encodes the rows. There is no total row, so that a column can be summed.
pub(super) fn encode(report: &SpendAnswer) -> Vec<u8> {
    let mut file = csv_row(&[&report.by[..], &COLUMNS.map(str::to_owned)].concat());
    for row in &report.rows {
        let mut cells: Vec<_> =
            report.by.iter().map(|name| label_cell(row.dimension(name).unwrap_or_default())).collect();
        let calls = [row.calls, row.unpriced_calls, row.estimated_calls];
        let usage = [row.input_tokens, row.cached_input_tokens, row.output_tokens, row.cost_micros];
        cells.extend(calls.iter().chain(&usage).map(u64::to_string));
        cells.extend([&row.cost_usd, &report.since, &report.until].map(String::clone));
        file.extend(csv_row(&cells));
    }

    [byte_order_mark(!file.is_ascii()), &file].concat()
}
