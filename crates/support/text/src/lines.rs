//! Treats LF, CRLF and CR alike.

use std::io::{self, BufRead, BufReader, Read};
use std::{iter, mem};

/// Converts line endings to LF, and removes the byte order marks that concatenated files have at the start of a line.
pub fn normalize_lines(text: &str) -> String {
    // A single allocation leaves no copies of a key in freed memory.
    let mut normal = String::with_capacity(text.len());
    let mut previous = '\n';
    for character in text.chars() {
        match (mem::replace(&mut previous, character), character) {
            ('\r', '\n') | ('\r' | '\n', '\u{feff}') => {}
            (_, '\r') => normal.push('\n'),
            _ => normal.push(character),
        }
    }
    normal
}

/// Splits UTF-8 into lines without their endings, or the byte order marks that concatenated files have.
///
/// A line longer than `max_bytes` yields an error of the kind [`io::ErrorKind::InvalidInput`], and iteration
/// continues with the next line. A read error ends the iteration.
pub fn lines(source: impl BufRead, max_bytes: usize) -> impl Iterator<Item = io::Result<String>> {
    let mut source = Some(BufReader::new(LineFeeds::new(source)));
    iter::from_fn(move || {
        let line = next_line(source.as_mut()?, max_bytes);
        if line.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::InvalidInput) {
            source = None;
        }
        line.transpose()
    })
}

fn next_line(source: &mut impl BufRead, max_bytes: usize) -> io::Result<Option<String>> {
    let mut line = Vec::new();
    if source.take((max_bytes as u64).saturating_add(1)).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    line.pop_if(|byte| *byte == b'\n');
    if line.len() > max_bytes {
        source.skip_until(b'\n')?;
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("the line is longer than {max_bytes} bytes")));
    }

    let mut line = String::from_utf8(line).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    line.drain(..line.len() - line.trim_start_matches('\u{feff}').len());
    Ok(Some(line))
}

/// A reader that converts CRLF and CR to LF.
pub(crate) struct LineFeeds<R> {
    source: R,
    follows_cr: bool,
}

impl<R> LineFeeds<R> {
    pub(crate) fn new(source: R) -> Self {
        Self { source, follows_cr: false }
    }
}

impl<R: Read> Read for LineFeeds<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.source.read(buffer)?;
            if count == 0 || !(self.follows_cr || buffer[..count].contains(&b'\r')) {
                return Ok(count);
            }

            let mut kept = 0;
            for index in 0..count {
                let byte = buffer[index];
                if !(mem::replace(&mut self.follows_cr, byte == b'\r') && byte == b'\n') {
                    buffer[kept] = if byte == b'\r' { b'\n' } else { byte };
                    kept += 1;
                }
            }
            // Returning zero would signal the end of the stream.
            if kept > 0 {
                return Ok(kept);
            }
        }
    }
}

/// Tracks the line number for error messages.
#[derive(Default)]
pub(crate) struct LineCounter {
    endings: u64,
    follows_cr: bool,
}

impl LineCounter {
    pub(crate) fn add(&mut self, text: &str) {
        for byte in text.bytes() {
            self.endings += u64::from(byte == b'\r' || (byte == b'\n' && !self.follows_cr));
            self.follows_cr = byte == b'\r';
        }
    }

    pub(crate) fn current(&self) -> u64 {
        self.endings + 1
    }
}
