//! Splits arbitrary bytes into lines of bounded length.

use std::io::{self, BufRead, Read};

/// Maximum line length, far above the length at which web servers truncate their lines.
pub(super) const MAX_LINE_BYTES: usize = 64 << 10;

/// A line reader that buffers one line at a time.
pub(super) struct LogLines<R> {
    reader: R,
    buffer: Vec<u8>,
}

/// A line without its terminator.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum RawLine<'a> {
    /// The text, without a byte order mark.
    Text(&'a str),
    /// The line is invalid UTF-8, or has the NULs of UTF-16 without a byte order mark.
    NotUtf8,
    /// The line exceeds [`MAX_LINE_BYTES`].
    TooLong,
}

impl<R: BufRead> LogLines<R> {
    pub(super) fn new(reader: R) -> Self {
        Self { reader, buffer: Vec::new() }
    }

    /// The next line; `None` at the end.
    ///
    /// # Errors
    /// Returns the reader's error and discards any partial line.
    pub(super) fn next(&mut self) -> io::Result<Option<RawLine<'_>>> {
        self.skip_zeros()?;
        self.buffer.clear();
        let most = MAX_LINE_BYTES as u64 + 1;
        if self.reader.by_ref().take(most).read_until(b'\n', &mut self.buffer)? == 0 {
            return Ok(None);
        }

        let ended = self.buffer.last() == Some(&b'\n');

        // Skip the rest of an overlong line without buffering it.
        if !ended && self.buffer.len() > MAX_LINE_BYTES {
            self.reader.skip_until(b'\n')?;
            return Ok(Some(RawLine::TooLong));
        }

        let line = self.buffer.strip_suffix(b"\n").unwrap_or(&self.buffer);
        let text = str::from_utf8(line).ok().filter(|text| !text.contains('\0'));
        // Concatenated logs have a byte order mark at each joint.
        Ok(Some(text.map_or(RawLine::NotUtf8, |text| RawLine::Text(text.trim_start_matches('\u{feff}')))))
    }

    /// Skips the hole that logrotate's `copytruncate`, or a crash, leaves before a line.
    fn skip_zeros(&mut self) -> io::Result<()> {
        loop {
            match self.reader.fill_buf()?.iter().take_while(|byte| **byte == 0).count() {
                0 => return Ok(()),
                zeros => self.reader.consume(zeros),
            }
        }
    }
}
