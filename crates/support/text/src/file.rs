//! Reads files and logs as text with LF line endings.

use std::fs;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::decoder::{CHUNK_BYTES, decode};
use crate::lines::{LineFeeds, normalize_lines};
use crate::signature::reject_binary;

/// Reads a file with [`decode`] and [`normalize_lines`].
///
/// # Errors
/// Fails if the file is unreadable. A [`DecodeError`](crate::DecodeError) has the kind [`io::ErrorKind::InvalidData`].
pub fn read(path: &Path) -> io::Result<String> {
    Ok(normalize_lines(&decode(&fs::read(path)?)?))
}

/// Like [`read`], but replaces invalid bytes. It suits PEM, which allows any content between its sections.
///
/// # Errors
/// Fails if the file is unreadable, or starts like a known binary format.
pub fn read_lenient(path: &Path) -> io::Result<String> {
    let bytes = fs::read(path)?;
    reject_binary(&bytes)?;
    Ok(normalize_lines(&encoding_rs::UTF_8.decode(&bytes).0))
}

/// Reads a log, in which one invalid line must not hide the others.
///
/// Converts UTF-16 with a byte order mark to UTF-8, and line endings to LF. Any other bytes are unchanged, so the
/// caller must validate each line.
pub fn lenient_reader(source: impl Read) -> impl BufRead {
    let decoded = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(source);
    BufReader::with_capacity(CHUNK_BYTES, LineFeeds::new(decoded))
}
