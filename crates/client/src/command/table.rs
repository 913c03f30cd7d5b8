//! Renders text tables.

use tollgate_table::{Column, Style};

/// Renders `rows` under `header`, styled for a terminal or a pipe.
pub(super) fn render<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
    is_terminal: bool,
) -> String {
    tollgate_table::render(header.map(Column::Name), rows, Style::of_output(is_terminal))
}
