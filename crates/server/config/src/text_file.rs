//! Reads UTF-8 files with a size limit.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// A failure to read a text file. It never includes the file's contents.
pub(super) struct TextFileError {
    /// The 1-based line and column of the first invalid UTF-8 byte, if any.
    pub(super) position: Option<(u64, u64)>,
    pub(super) problem: String,
}

impl TextFileError {
    fn new(problem: impl Into<String>) -> Self {
        Self { position: None, problem: problem.into() }
    }
}

impl From<io::Error> for TextFileError {
    fn from(error: io::Error) -> Self {
        Self::new(format!("cannot be read: {error}"))
    }
}

/// Reads the file at `path` into a string.
///
/// # Errors
/// Fails if the file is a directory, is unreadable, exceeds `max_bytes` or is not UTF-8.
pub(super) fn read(path: &Path, max_bytes: u64) -> Result<String, TextFileError> {
    let file = File::open(path)?;
    if file.metadata()?.is_dir() {
        return Err(TextFileError::new("is a directory, not a file"));
    }
    let mut bytes = Vec::new();
    file.take(max_bytes.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        return Err(TextFileError::new(format!("is larger than {} KiB", max_bytes / 1024)));
    }
    String::from_utf8(bytes).map_err(|error| not_utf8(error.as_bytes(), error.utf8_error().valid_up_to()))
}

fn not_utf8(bytes: &[u8], valid_bytes: usize) -> TextFileError {
    let before = String::from_utf8_lossy(&bytes[..valid_bytes]);
    let line = before.matches('\n').count() as u64 + 1;
    let column = before.rsplit('\n').next().map_or(0, |rest| rest.chars().count()) as u64 + 1;
    TextFileError { position: Some((line, column)), problem: "is not UTF-8".to_owned() }
}
