//! Reads CSV and TSV, and detects their separator.

use crate::error::InputError;
use crate::header::{Selection, is_label, is_prompt_name, starts_block};
use crate::options::InputFormat;
use crate::output::Output;
use crate::records::Records;
use crate::row::{Row, Sample};
use crate::source::Source;
use crate::table::{self, Alignment};

/// The separators that are detected. Of equally good ones the first wins, because it is the rarest in text.
const DELIMITERS: [char; 4] = ['\t', ';', '|', ','];

pub(crate) fn read(
    source: &mut Source<'_>,
    format: InputFormat,
    delimiter: Option<&str>,
    selection: &Selection,
    output: &mut Output<'_>,
) -> Result<(), InputError> {
    let declared = declared_delimiter(source)?;
    let delimiter = match delimiter.map(parse_delimiter).transpose()?.or(declared) {
        Some(delimiter) => Some(delimiter),
        None => detect(source, format, selection)?,
    };
    output.notes.push(match delimiter {
        Some('\t') => "read as a table separated by tabs".to_owned(),
        Some(delimiter) => format!("read as a table separated by `{delimiter}`"),
        None => "read as a table with one column".to_owned(),
    });
    let lines = Box::new(source.lines()?.skip(usize::from(declared.is_some())));
    table::read(&mut Records::new(lines, delimiter), Alignment::Counted, selection, output)
}

/// Returns whether text of unknown format is a table rather than plain lines.
pub(crate) fn is_table(source: &mut Source<'_>, selection: &Selection) -> Result<bool, InputError> {
    if declared_delimiter(source)?.is_some() {
        return Ok(true);
    }
    let delimiter = detect(source, InputFormat::Csv, selection)?;
    let rows = sample(source, delimiter, selection)?;
    let named = selection.named_row(&rows);
    let Some(delimiter) = delimiter else {
        if let Some(index) = named.filter(|index| *index > 0 && starts_block(&rows, *index)) {
            let number = rows[index].number;
            let problem = format!("is required: line {number} may be a header or a prompt; use csv or lines");
            return Err(InputError::invalid("format", problem));
        }
        return Ok(rows.len() > 1 && named == Some(0));
    };
    let Some(header) = named.map(|index| &rows[index]).or_else(|| rows.iter().find(|row| row.filled().count() > 1))
    else {
        return Ok(false);
    };
    let is_regular = rows.len() > 1 && regular_rows(&rows) * 2 > rows.len();
    let has_labels = header.filled().all(is_label);
    if named.is_some() || (is_regular && has_labels && header.filled().any(is_prompt_name)) {
        return Ok(is_regular || has_labels);
    }

    // In prose, a space follows each comma.
    let line = source.lines()?.nth(header.number as usize - 1).transpose()?;
    Ok(is_regular && line.is_some_and(|(_, line)| !line.contains(&format!("{delimiter} "))))
}

fn parse_delimiter(text: &str) -> Result<char, InputError> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok('\t'),
        [byte] if !byte.is_ascii_alphanumeric() && !b"\"\r\n".contains(byte) => Ok(char::from(*byte)),
        _ => Err(InputError::invalid("delimiter", "must be one ASCII character such as `;`, or `tab`")),
    }
}

/// Returns the separator that a first line such as `sep=;` declares for Excel.
fn declared_delimiter(source: &mut Source<'_>) -> Result<Option<char>, InputError> {
    let Some((_, line)) = source.sampled_lines()?.next().transpose()? else { return Ok(None) };
    let declaration = line.trim_matches('"').split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("sep"));
    Ok(declaration.and_then(|(_, value)| parse_delimiter(value.get(..1)?).ok()))
}

/// Returns the separator, or `None` for a single column.
fn detect(source: &mut Source<'_>, format: InputFormat, selection: &Selection) -> Result<Option<char>, InputError> {
    let (mut best, mut best_score) = (None, (false, 0));
    let unsplit = sample(source, None, selection)?;
    let is_one_column = selection.named_row(&unsplit).is_some();
    for delimiter in DELIMITERS {
        let rows = sample(source, Some(delimiter), selection)?;
        let has_names = selection.named_row(&rows).is_some_and(|index| rows[index].cells.len() > 1);
        let regular = regular_rows(&rows);
        let splits_first = rows.first().is_some_and(|row| row.cells.len() > 1);
        let is_plausible = match selection.header_row {
            Some(0) if format == InputFormat::Tsv && delimiter != '\t' => false,
            Some(0) if selection.template.is_none() => regular == rows.len(),
            Some(_) => splits_first,
            None => regular * 2 > rows.len() || (splits_first && rows[0].filled().all(is_label)),
        };
        if (has_names || (is_plausible && !is_one_column)) && (has_names, regular) > best_score {
            (best, best_score) = (Some(delimiter), (has_names, regular));
        }
    }
    Ok(best)
}

/// Returns the largest number of rows that have the same number of cells, and more than one.
fn regular_rows(rows: &[Row]) -> usize {
    let lengths = || rows.iter().map(|row| row.cells.len()).filter(|length| *length > 1);
    lengths().map(|length| lengths().filter(|other| *other == length).count()).max().unwrap_or(0)
}

fn sample(source: &mut Source<'_>, delimiter: Option<char>, selection: &Selection) -> Result<Vec<Row>, InputError> {
    let mut sample = Sample::default();
    // A wrong separator can cause an error. With the right one, the error recurs when the table is read.
    drop(sample.fill(&mut Records::sampled(source.sampled_lines()?, delimiter), selection.header_row));
    Ok(sample.rows)
}
