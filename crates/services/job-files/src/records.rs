//! Splits delimited text into rows.
//!
//! The `csv` parser accepts any input: an unclosed quote swallows the following rows, and a space before a quote
//! disables it. Each record's quoting is therefore checked and normalized to RFC 4180 before it is parsed.

use std::collections::VecDeque;

use crate::MAX_RECORD_BYTES;
use crate::error::InputError;
use crate::row::{Cell, MAX_COLUMNS, Row, Rows, too_many_columns};
use crate::source::Line;

/// Maximum number of empty cells beyond [`MAX_COLUMNS`]: the width of a spreadsheet.
const MAX_PADDING: usize = 16_384;

/// The rows of delimited text.
pub(crate) struct Records<'a> {
    lines: Box<dyn Iterator<Item = Line> + 'a>,
    /// `None` for a single column, whose text may contain any separator.
    delimiter: Option<char>,
    /// Whether the cells beyond [`MAX_COLUMNS`] are dropped instead of rejected.
    is_lenient: bool,
    /// Its input holds at most one record.
    parser: csv::Reader<VecDeque<u8>>,
}

impl<'a> Records<'a> {
    pub(crate) fn new(lines: Box<dyn Iterator<Item = Line> + 'a>, delimiter: Option<char>) -> Self {
        let parser = csv::ReaderBuilder::new().has_headers(false).flexible(true).from_reader(VecDeque::new());
        Self { lines, delimiter, is_lenient: false, parser }
    }

    /// Like [`Records::new`], for guessing the separator. A table with too many columns is still recognized, and then
    /// rejected for that bound.
    pub(crate) fn sampled(lines: Box<dyn Iterator<Item = Line> + 'a>, delimiter: Option<char>) -> Self {
        Self { is_lenient: true, ..Self::new(lines, delimiter) }
    }

    /// Returns the record that starts with the line `text`, with commas between its fields and each field quoted.
    fn normalize(&mut self, number: u64, mut text: String) -> Result<String, InputError> {
        let (mut record, mut start) = (String::new(), 0);
        for _ in 0..MAX_COLUMNS {
            let quote = self.skip_spaces(&text, start);
            let end = if let Some(end) = self.quoted_end(number, &mut text, quote)? {
                record.push_str(&text[quote..end]);
                self.skip_spaces(&text, end)
            } else {
                let length = self.delimiter.and_then(|delimiter| text[start..].find(delimiter));
                let end = length.map_or(text.len(), |length| start + length);
                record.extend(["\"", &text[start..end].replace('"', "\"\""), "\""]);
                end
            };
            if end == text.len() {
                return Ok(record + "\n");
            }
            record.push(',');
            start = end + 1;
        }
        // Spreadsheets export formatted but empty columns as bare separators.
        let is_padding = text.len() - start <= MAX_PADDING && text[start..].chars().all(|c| Some(c) == self.delimiter);
        if is_padding || self.is_lenient { Ok(record + "\n") } else { Err(too_many_columns(number)) }
    }

    fn skip_spaces(&self, text: &str, from: usize) -> usize {
        text.len() - text[from..].trim_start_matches(|c| c == ' ' && Some(c) != self.delimiter).len()
    }

    /// Returns the end of the quoted field at `start`, and appends the lines that it spans to `text`. Returns `None`
    /// if the field is not quoted, which includes `"Hello" in French`.
    fn quoted_end(&mut self, number: u64, text: &mut String, start: usize) -> Result<Option<usize>, InputError> {
        if !text[start..].starts_with('"') {
            return Ok(None);
        }
        let unclosed = || {
            InputError::file(format!("line {number} has an unclosed quote; write a quote inside a quoted cell as \"\""))
        };
        let mut end = start + 1;
        loop {
            if let Some(offset) = text[end..].find('"') {
                end += offset + 1;
                if !text[end..].starts_with('"') {
                    break;
                }
                end += 1;
            } else {
                end = text.len();
                let (_, line) = self.lines.next().filter(|_| end < MAX_RECORD_BYTES).ok_or_else(unclosed)??;
                text.extend(["\n", &line]);
            }
        }

        let next = text[self.skip_spaces(text, end)..].chars().next();
        let field = &text[start..end];
        if next.is_none() || next == self.delimiter {
            Ok(Some(end))
        } else if field.contains(|c| c == '\n' || Some(c) == self.delimiter) || field.ends_with("\\\"") {
            Err(unclosed())
        } else {
            Ok(None)
        }
    }
}

impl Rows for Records<'_> {
    fn next_row(&mut self) -> Result<Option<Row>, InputError> {
        let mut fields = csv::StringRecord::new();
        while let Some((number, line)) = self.lines.next().transpose()? {
            // DOS tools end a file with Ctrl-Z.
            if line.chars().all(|c| c.is_whitespace() || matches!(c, ',' | ';' | '\x1a')) {
                continue;
            }
            let record = self.normalize(number, line)?;
            *self.parser.get_mut() = record.into_bytes().into();
            self.parser
                .read_record(&mut fields)
                .map_err(|error| InputError::file(format!("line {number}: {error}")))?;
            let row = Row::new(number, fields.iter().map(|field| Cell::Text(field.to_owned())).collect());
            if row.width() > 0 {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }
}
