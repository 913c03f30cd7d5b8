//! Renders tables for terminals, pipes and Markdown documents.

#![warn(missing_docs)]

use comfy_table::presets::{ASCII_MARKDOWN, NOTHING, UTF8_HORIZONTAL_ONLY};
use comfy_table::{CellAlignment, Table};

/// A column's title and alignment.
#[derive(Clone, Copy, Debug)]
pub enum Column<'a> {
    /// Left-aligned text.
    Name(&'a str),
    /// Right-aligned numbers.
    Number(&'a str),
}

/// The output format of a table.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Style {
    /// For a terminal: rules between the header and the rows.
    Terminal,
    /// For tools such as `awk`: plain columns, two spaces apart.
    Plain,
    /// A Markdown table.
    Markdown,
}

impl Style {
    /// Returns `Terminal` for a terminal, and `Plain` otherwise.
    #[must_use]
    pub fn of_output(is_terminal: bool) -> Self {
        if is_terminal { Self::Terminal } else { Self::Plain }
    }
}

/// Renders a header followed by `rows`.
#[must_use]
pub fn render<const N: usize>(
    columns: [Column<'_>; N],
    rows: impl IntoIterator<Item = [String; N]>,
    style: Style,
) -> String {
    render_rows(&columns, rows.into_iter().map(Vec::from), style)
}

/// Like [`render`], for columns that are chosen at run time.
#[must_use]
pub fn render_rows(columns: &[Column<'_>], rows: impl IntoIterator<Item = Vec<String>>, style: Style) -> String {
    let mut table = Table::new();
    table.load_style(match style {
        Style::Terminal => UTF8_HORIZONTAL_ONLY,
        Style::Plain => NOTHING,
        Style::Markdown => ASCII_MARKDOWN,
    });

    table.set_header(columns.iter().map(|column| column.title()));
    table.add_rows(rows);

    for (column, kind) in table.column_iter_mut().zip(columns) {
        if style != Style::Markdown {
            column.set_padding((0, 2));
        }

        column.set_cell_alignment(kind.alignment());
    }

    table.lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

impl<'a> Column<'a> {
    fn title(self) -> &'a str {
        match self {
            Self::Name(title) | Self::Number(title) => title,
        }
    }

    fn alignment(self) -> CellAlignment {
        match self {
            Self::Name(_) => CellAlignment::Left,
            Self::Number(_) => CellAlignment::Right,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_for_whom_it_is() {
        let table = |style| {
            let rows = [["a", "1"], ["bcd", "20"]].map(|row| row.map(str::to_owned));
            render([Column::Name("NAME"), Column::Number("N")], rows, style)
        };
        assert_eq!(table(Style::Plain), "NAME   N\na      1\nbcd   20\n");
        assert_eq!(table(Style::Markdown), "| NAME |  N |\n|------|----|\n| a    |  1 |\n| bcd  | 20 |\n");
        assert!(table(Style::Terminal).contains('─'));
    }
}
