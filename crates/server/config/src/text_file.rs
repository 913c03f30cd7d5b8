//! Reads text files with a size limit.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use tollgate_text::DecodeError;

/// A failure to read a text file. It never includes the file's contents.
#[derive(Debug, thiserror::Error)]
pub(super) enum TextFileError {
    #[error("cannot be read: {0}")]
    Unreadable(#[from] io::Error),
    #[error("cannot be read: {0}")]
    Undecodable(#[from] DecodeError),
    #[error("is a directory, not a file")]
    Directory,
    #[error("is larger than {max_kib} KiB")]
    TooLarge { max_kib: u64 },
}

/// Reads a file of at most `max_bytes`, and converts its line endings to LF.
pub(super) fn read(path: &Path, max_bytes: u64) -> Result<String, TextFileError> {
    Ok(tollgate_text::normalize_lines(&tollgate_text::decode(&read_bytes(path, max_bytes)?)?))
}

/// Reads a file of at most `max_bytes`, and preserves its line endings, which may be part of the secret.
pub(super) fn read_secret(path: &Path, max_bytes: u64) -> Result<String, TextFileError> {
    Ok(tollgate_text::decode(&read_bytes(path, max_bytes)?)?)
}

fn read_bytes(path: &Path, max_bytes: u64) -> Result<Vec<u8>, TextFileError> {
    let file = File::open(path)?;
    if file.metadata()?.is_dir() {
        return Err(TextFileError::Directory);
    }
    let mut bytes = Vec::new();
    file.take(max_bytes.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        return Err(TextFileError::TooLarge { max_kib: max_bytes / 1024 });
    }
    Ok(bytes)
}
