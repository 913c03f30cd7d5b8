//! Splits delimited text into rows with the `csv` parser.
//!
//! That parser accepts any input: an unclosed quote swallows the following rows, and the quotes of `"Hello" in French`
//! vanish. Each record is therefore compared with the text that it was parsed from.

use std::io::{self, Read};
use std::mem;

use crate::MAX_RECORD_BYTES;
use crate::error::InputError;
use crate::row::{Cell, MAX_COLUMNS, Row, Rows, too_many_columns};
use crate::source::Line;

/// Maximum number of empty cells beyond [`MAX_COLUMNS`]: the width of a spreadsheet.
const MAX_PADDING: usize = 16_384;

/// Maximum number of separators in a record, including quoted ones. The parser needs eight bytes for each cell.
const MAX_SEPARATORS: usize = MAX_RECORD_BYTES / 8;

/// The separator of a single column. Decoded text never has it.
const NO_DELIMITER: char = '\0';

/// The rows of delimited text.
pub(crate) struct Records<'a> {
    parser: csv::Reader<Feed<'a>>,
    delimiter: char,
    /// Whether surplus columns and spaces before a quote are accepted.
    is_lenient: bool,
}

impl<'a> Records<'a> {
    /// `delimiter` is ASCII, or `None` for a single column, whose text may contain any separator.
    pub(crate) fn new(lines: Box<dyn Iterator<Item = Line> + 'a>, delimiter: Option<char>) -> Self {
        let delimiter = delimiter.unwrap_or(NO_DELIMITER);
        let parser = csv::ReaderBuilder::new()
            .delimiter(delimiter as u8)
            .has_headers(false)
            .flexible(true)
            .from_reader(Feed { lines, delimiter, record: RecordText::default() });
        Self { parser, delimiter, is_lenient: false }
    }

    /// Like [`Records::new`], for guessing the separator. A table with a flaw is still recognized, and then rejected
    /// for that flaw.
    pub(crate) fn sampled(lines: Box<dyn Iterator<Item = Line> + 'a>, delimiter: Option<char>) -> Self {
        Self { is_lenient: true, ..Self::new(lines, delimiter) }
    }

    /// Converts the `fields` that the parser found in `text`, which starts in line `number`.
    fn row(&self, number: u64, fields: &csv::StringRecord, mut text: &str) -> Result<Row, InputError> {
        let mut cells = Vec::new();
        for field in fields.iter().take(MAX_COLUMNS) {
            let (cell, bytes) =
                self.cell(field, text).map_err(|problem| InputError::file(format!("line {number} {problem}")))?;
            cells.push(Cell::Text(cell.to_owned()));
            text = text.get(bytes + 1..).unwrap_or_default();
        }

        // Spreadsheets export formatted but empty columns as bare separators.
        let is_padding =
            fields.len() <= MAX_COLUMNS + MAX_PADDING && fields.iter().skip(MAX_COLUMNS).all(str::is_empty);
        if is_padding || self.is_lenient { Ok(Row::new(number, cells)) } else { Err(too_many_columns(number)) }
    }

    /// Checks a field against the start of `text`. Returns the cell, and its length in `text`.
    fn cell<'t>(&self, field: &'t str, text: &'t str) -> Result<(&'t str, usize), &'static str> {
        if !text.starts_with('"') {
            let hides_quote = field.trim_start_matches(' ').starts_with('"') && !self.is_lenient;
            return if hides_quote {
                Err("has a space before an opening quote; remove it")
            } else {
                Ok((field, field.len()))
            };
        }

        // The parser appends any spaces after the closing quote to the field.
        let trimmed = field.trim_end_matches(' ');
        let opening = format!("\"{}", trimmed.replace('"', "\"\""));
        if let Some(rest) = text.strip_prefix(&opening) {
            let (spaces, closing) = (field.len() - trimmed.len(), rest.trim_start_matches(' '));
            let inner_spaces = rest.len() - closing.len();
            if closing.starts_with('"') && inner_spaces <= spaces {
                return Ok((&field[..trimmed.len() + inner_spaces], opening.len() + spaces + 1));
            }
        }

        // Quotes that enclose no separator and no line break are part of the text.
        let ends = [self.delimiter, '\n'];
        let written = text.split(ends).next().unwrap_or_default();
        if field.contains(ends) || written.contains("\\\"") {
            return Err("has an unclosed quote; write a quote inside a quoted cell as \"\"");
        }
        Ok((written, written.len()))
    }
}

impl Rows for Records<'_> {
    fn next_row(&mut self) -> Result<Option<Row>, InputError> {
        let mut fields = csv::StringRecord::new();
        loop {
            let result = self.parser.read_record(&mut fields);
            let RecordText { number, text, failure, .. } = mem::take(&mut self.parser.get_mut().record);
            if let Some(failure) = failure {
                return Err(failure);
            }
            if !result.map_err(|error| InputError::file(format!("line {number}: {error}")))? {
                return Ok(None);
            }

            let row = self.row(number, &fields, &text)?;
            if row.width() > 0 {
                return Ok(Some(row));
            }
        }
    }
}

/// The parser's input. A read never passes the end of a line, so the parser has received one record when it returns it.
struct Feed<'a> {
    lines: Box<dyn Iterator<Item = Line> + 'a>,
    delimiter: char,
    record: RecordText,
}

/// The lines of the record that is being parsed.
#[derive(Default)]
struct RecordText {
    /// The number of the first line.
    number: u64,
    text: String,
    /// How much of `text` the parser has read.
    read_bytes: usize,
    separators: usize,
    /// The error that ended the input.
    failure: Option<InputError>,
}

impl Feed<'_> {
    /// Adds the next line to the record. Adds none at the end of the file, or if an open quote has reached the bound.
    fn add_line(&mut self) -> Result<(), InputError> {
        let record = &mut self.record;
        while record.text.len() < MAX_RECORD_BYTES
            && let Some((number, line)) = self.lines.next().transpose()?
        {
            if record.text.is_empty() {
                // DOS tools end a file with Ctrl-Z.
                if line.chars().all(|c| c.is_whitespace() || matches!(c, ',' | ';' | '\x1a')) {
                    continue;
                }
                record.number = number;
            }
            record.separators += line.matches(self.delimiter).count();
            if record.separators > MAX_SEPARATORS {
                return Err(too_many_columns(record.number));
            }
            record.text.extend([line.as_str(), "\n"]);
            break;
        }
        Ok(())
    }
}

impl Read for Feed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.record.read_bytes == self.record.text.len() && self.record.failure.is_none() {
            self.record.failure = self.add_line().err();
        }
        let count = (&self.record.text.as_bytes()[self.record.read_bytes..]).read(buffer)?;
        self.record.read_bytes += count;
        Ok(count)
    }
}
