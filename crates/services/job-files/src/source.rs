//! A decoded text file that can be read several times.

use std::io::{BufRead, ErrorKind, Read, Seek};

use tollgate_text::{Encoding, TextReader};

use crate::MAX_RECORD_BYTES;
use crate::error::InputError;

/// A seekable input. Readers take it as a trait object, so they are compiled once.
pub(crate) trait Input: Read + Seek {}

impl<T: Read + Seek> Input for T {}

/// A line's number, starting at 1, and its text.
pub(crate) type Line = Result<(u64, String), InputError>;

/// Bytes of each end of a line that a sample keeps.
const SAMPLED_END_BYTES: usize = 32 << 10;

/// Number of sampled lines that are cached.
const CACHED_LINES: usize = 32;

/// A text file and its encoding.
pub(crate) struct Source<'a> {
    file: &'a mut dyn Input,
    pub(crate) encoding: Encoding,
    /// The first sampled lines, up to the first error.
    head: Option<Vec<(u64, String)>>,
}

impl<'a> Source<'a> {
    /// Opens a file at its start. Its encoding is that of its byte order mark, or else `label`, or else UTF-8.
    pub(crate) fn open(file: &'a mut dyn Input, label: Option<&str>) -> Result<Self, InputError> {
        let chosen = label.map_or(Ok(Encoding::UTF_8), str::parse);
        let chosen = chosen.map_err(|error| InputError::invalid("encoding", error.to_string()))?;
        let mut text = TextReader::new(&mut *file, chosen);
        text.fill_buf()?;
        let encoding = text.encoding();
        Ok(Self { file, encoding, head: None })
    }

    /// Returns the text from its start, as UTF-8.
    pub(crate) fn text(&mut self) -> Result<Box<dyn BufRead + '_>, InputError> {
        self.file.rewind()?;
        Ok(Box::new(TextReader::new(&mut *self.file, self.encoding)))
    }

    pub(crate) fn lines(&mut self) -> Result<Box<dyn Iterator<Item = Line> + '_>, InputError> {
        let lines = tollgate_text::lines(self.text()?, MAX_RECORD_BYTES);
        Ok(Box::new((1..).zip(lines).map(|(number, line)| {
            let line = line.map_err(|error| match error.kind() {
                ErrorKind::InvalidInput => {
                    InputError::TooLarge(format!("line {number} is longer than {} MiB", MAX_RECORD_BYTES >> 20))
                }
                _ => error.into(),
            })?;
            Ok((number, line))
        })))
    }

    /// Returns the lines, cut down to a size that is cheap to examine. They may end at an error instead of reporting it.
    /// The first ones are cached, because each guess of the format reads them again.
    pub(crate) fn sampled_lines(&mut self) -> Result<Box<dyn Iterator<Item = Line> + '_>, InputError> {
        let shorten = |line: Line| line.map(|(number, text)| (number, without_middle(text)));
        let head = match self.head.take() {
            Some(head) => head,
            None => self.lines()?.take(CACHED_LINES).map(shorten).map_while(Result::ok).collect(),
        };
        self.head = Some(head.clone());
        let rest = if head.len() == CACHED_LINES { Some(self.lines()?.skip(CACHED_LINES).map(shorten)) } else { None };
        Ok(Box::new(head.into_iter().map(Ok).chain(rest.into_iter().flatten())))
    }

    /// Returns the lines that are not blank.
    pub(crate) fn filled_lines(&mut self) -> Result<impl Iterator<Item = Line>, InputError> {
        Ok(self.lines()?.filter(|line| !line.as_ref().is_ok_and(|(_, text)| text.trim().is_empty())))
    }
}

/// Keeps both ends of a long line, which show its quoting and its separators.
fn without_middle(line: String) -> String {
    if line.len() <= 2 * SAMPLED_END_BYTES {
        return line;
    }

    // The halves of an escaped quote must stay together.
    let start = line[..line.floor_char_boundary(SAMPLED_END_BYTES)].trim_end_matches('"');
    let end = line[line.ceil_char_boundary(line.len() - SAMPLED_END_BYTES)..].trim_start_matches('"');
    [start, end].concat()
}
