//! The start of a table, from which a user chooses the prompt's columns.

use crate::row::Row;

/// Number of rows in a preview.
const ROWS: usize = 5;

/// Maximum number of characters of a cell in a preview.
const CELL_CHARS: usize = 200;

/// The column names and first rows of a table. Both are empty for a file that is not a table.
#[derive(Debug, Default)]
pub struct Preview {
    /// The column names. A column without a header has an empty name.
    pub columns: Vec<String>,
    /// The first data rows, with one cell per column. A shortened cell ends with `…`.
    pub rows: Vec<Vec<String>>,
}

impl Preview {
    pub(crate) fn new(columns: &[String], rows: &[Row]) -> Self {
        let cells = |row: &Row| (0..columns.len()).map(|index| shortened(row.cell(index).text())).collect();
        Self { columns: columns.to_vec(), rows: rows.iter().take(ROWS).map(cells).collect() }
    }
}

fn shortened(text: &str) -> String {
    text.char_indices().nth(CELL_CHARS).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}
