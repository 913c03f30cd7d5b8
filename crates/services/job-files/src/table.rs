//! Reads the header and the data rows of a table.

use crate::error::{InputError, listed, quoted};
use crate::header::{Selection, normalized};
use crate::mapping::Mapping;
use crate::output::{Layout, Output};
use crate::preview::Preview;
use crate::row::{Cell, Row, Rows, Sample, is_numeric};

/// How cells are assigned to columns.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Alignment {
    /// Each cell has an address, as in a worksheet.
    Addressed,
    /// Cells are counted, so a stray separator shifts them.
    Counted,
}

pub(crate) fn read(
    rows: &mut dyn Rows,
    alignment: Alignment,
    selection: &Selection,
    output: &mut Output<'_>,
) -> Result<(), InputError> {
    let mut sample = Sample::default();
    sample.fill(rows, selection.header_row)?;
    let mut data = sample.rows;
    let header = take_header(&mut data, selection, &mut output.notes)?;
    let shape = Shape::new(header, &data, alignment);
    output.preview = Some(Preview::new(&shape.columns, &data));
    let mapping = Mapping::new(shape.columns.clone(), selection, &data, &mut output.notes)?;
    let Some(first_number) = data.first().map(|row| row.number) else {
        return Err(InputError::file("has a header but no data rows"));
    };
    output.begin(Layout { columns: shape.columns.clone(), ..Layout::default() })?;

    let [mut repeated, mut short, mut wide, mut multiline] = [Tally::default(); 4];
    let mut rows = data.into_iter().map(Ok).chain(std::iter::from_fn(|| rows.next_row().transpose())).peekable();
    while let Some(mut row) = rows.next().transpose()? {
        if shape.is_header(&row) {
            repeated.add(&row);
            continue;
        }
        if alignment == Alignment::Addressed && row.cells.len() < shape.columns.len() {
            row.cells.resize(shape.columns.len(), Cell::default());
        }

        let is_guessing = selection.header_row.is_none();
        let message = if is_guessing && rows.peek().is_none() && is_total(&row) {
            Err("looks like a totals row: remove it, or set `header_row` to read it as data".to_owned())
        } else if is_guessing && row.number == first_number && is_units(&row, rows.peek()) {
            Err("looks like a row of units: remove it, or set `header_row` to read it as data".to_owned())
        } else {
            shape.check(&row).and_then(|()| mapping.message(&row))
        };
        if message.is_ok() && row.cells.len() < shape.columns.len() {
            short.add(&row);
        } else if message.is_ok() && row.width() > shape.columns.len() {
            wide.add(&row);
        }
        // Two stray quotes join rows, and the result is still valid CSV.
        if alignment == Alignment::Counted && row.filled().any(|text| text.contains('\n')) {
            multiline.add(&row);
        }
        output.message(row.number, message)?;
    }

    output.notes.extend(repeated.note("skipped repetitions of the header"));
    output.notes.extend(multiline.note("rows with a quoted cell of several lines"));
    output.notes.extend(short.note("rows with fewer cells than the header"));
    output.notes.extend(wide.note("rows with cells beyond the last column, which are not kept"));
    Ok(())
}

/// Removes the header and the titles above it from `rows`.
fn take_header(rows: &mut Vec<Row>, selection: &Selection, notes: &mut Vec<String>) -> Result<Option<Row>, InputError> {
    let Some(index) = selection.header(rows)? else {
        let first = quoted(rows[0].filled().next().unwrap_or_default());
        notes.push(format!("there is no header: the data starts with {first}"));
        return Ok(None);
    };
    notes.push(format!("the header is row {}", rows[index].number));
    if index > 0 {
        let titles = listed(rows[..index].iter().filter_map(|row| row.filled().next()));
        notes.push(format!("skipped above the header: {titles}"));
    }
    Ok(rows.drain(..=index).next_back())
}

/// The columns of a table, and the row lengths that fit them.
struct Shape {
    columns: Vec<String>,
    header: Option<Row>,
    /// Maximum number of cells up to the last filled one.
    max_width: usize,
    /// Maximum number of cells. It exceeds `max_width` if all data rows end with a separator.
    max_cells: usize,
}

impl Shape {
    fn new(header: Option<Row>, data: &[Row], alignment: Alignment) -> Self {
        let max_width = match alignment {
            Alignment::Addressed => usize::MAX,
            Alignment::Counted => header.as_ref().or(data.first()).map_or(0, |row| row.cells.len()),
        };
        // In `1,Hello, world,` the extra cell is empty too, but the space shows that a sentence was split.
        let is_split = |row: &Row| row.cells.iter().any(|cell| cell.text().starts_with(' '));
        let max_cells =
            data.iter().filter(|row| !is_split(row)).map(|row| row.cells.len()).min().unwrap_or(0).max(max_width);
        let width = header.iter().chain(data).map(Row::width).max().unwrap_or(0).min(max_width);
        let name = |index: usize| match &header {
            Some(header) => header.cell(index).text().trim().to_owned(),
            None if data.iter().any(|row| row.cell(index).is_filled()) => (index + 1).to_string(),
            None => String::new(),
        };
        Self { columns: (0..width).map(name).collect(), header, max_width, max_cells }
    }

    fn is_header(&self, row: &Row) -> bool {
        self.header.as_ref().is_some_and(|header| header.filled().eq(row.filled()) && row.filled().count() > 1)
    }

    fn check(&self, row: &Row) -> Result<(), String> {
        if row.width() <= self.max_width && row.cells.len() <= self.max_cells {
            return Ok(());
        }
        let (found, expected) = (row.cells.len(), self.max_width);
        Err(format!("has {found} cells instead of {expected}: put text that contains the separator in double quotes"))
    }
}

fn is_total(row: &Row) -> bool {
    let labels = ["total", "totals", "grandtotal", "subtotal", "sum", "summe", "gesamt"];
    let mut cells = row.filled();
    let has_label = cells.next().is_some_and(|first| labels.contains(&normalized(first).trim_end_matches(':')));
    has_label && row.filled().count() > 1 && cells.all(|text| text.is_empty() || is_numeric(text))
}

/// Recognizes a row such as `,,kg,$`, which has only short labels, each above a number.
fn is_units(row: &Row, next: Option<&Result<Row, InputError>>) -> bool {
    let Some(Ok(next)) = next else { return false };
    let is_unit = |text: &str| text.chars().count() <= 8 && !is_numeric(text);
    let mut filled = row.cells.iter().enumerate().filter(|(_, cell)| cell.is_filled());
    row.filled().count() < next.filled().count()
        && filled.all(|(index, cell)| is_unit(cell.text()) && is_numeric(next.cell(index).text()))
}

/// Counts the rows that a note is about.
#[derive(Clone, Copy, Default)]
struct Tally {
    count: u64,
    first: Option<u64>,
}

impl Tally {
    fn add(&mut self, row: &Row) {
        self.count += 1;
        self.first.get_or_insert(row.number);
    }

    fn note(self, subject: &str) -> Option<String> {
        self.first.map(|first| format!("{subject}: {} (first in row {first})", self.count))
    }
}
