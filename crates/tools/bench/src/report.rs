//! Renders measurements as a table.

use tollgate_table::{Column, Style};

/// A Markdown table without the columns whose cells are all empty.
pub(crate) fn filled_columns<const N: usize>(columns: [Column<'_>; N], rows: &[[String; N]]) -> String {
    let filled: Vec<usize> = (0..N).filter(|index| rows.iter().any(|cells| !cells[*index].is_empty())).collect();
    let columns: Vec<_> = filled.iter().map(|index| columns[*index]).collect();
    let rows = rows.iter().map(|cells| filled.iter().map(|index| cells[*index].clone()).collect());
    tollgate_table::render_rows(&columns, rows, Style::Markdown)
}
