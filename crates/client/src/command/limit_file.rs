//! Reads a command's input from a file or standard input.

use std::io::{self, Read};

/// The file name that selects standard input.
pub(super) const STANDARD_INPUT: &str = "-";

/// Reads a file, or standard input for `-`. Converts line endings to LF.
pub(super) fn read_text(file: &str) -> io::Result<String> {
    Ok(tollgate_text::normalize_lines(&tollgate_text::decode(&read_bytes(file)?)?))
}

/// Like [`read_text`], but preserves line endings, which may be part of the secret.
pub(super) fn read_secret(file: &str) -> io::Result<String> {
    Ok(tollgate_text::decode(&read_bytes(file)?)?)
}

/// Reads a file, or standard input for `-`, without decoding it.
pub(super) fn read_bytes(file: &str) -> io::Result<Vec<u8>> {
    if file != STANDARD_INPUT {
        return std::fs::read(file);
    }
    let mut bytes = Vec::new();
    io::stdin().lock().read_to_end(&mut bytes)?;
    Ok(bytes)
}
