//! Errors that reject a whole file.

use std::io;

use tollgate_text::DecodeError;

/// The reason why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// The file is malformed or ambiguous, or an option does not fit it.
    #[error("{field}: {problem}")]
    Invalid {
        /// The option to correct, or `file`.
        field: &'static str,
        /// The cause and its fix.
        problem: String,
    },
    /// A JSON document has invalid syntax or the wrong shape.
    #[error(transparent)]
    Json(serde_json::Error),
    /// A part of the file exceeds its size limit.
    #[error("{0}")]
    TooLarge(String),
    /// The storage that holds the file failed.
    #[error("failed to read the upload: {0}")]
    Io(io::Error),
    /// The callback stopped the reader.
    #[error("the upload was aborted")]
    Aborted,
}

impl InputError {
    pub(crate) fn invalid(field: &'static str, problem: impl Into<String>) -> Self {
        Self::Invalid { field, problem: problem.into() }
    }

    pub(crate) fn file(problem: impl Into<String>) -> Self {
        Self::invalid("file", problem)
    }

    pub(crate) fn empty() -> Self {
        Self::invalid("messages", "must have at least one message, but the file is empty")
    }
}

impl From<io::Error> for InputError {
    fn from(error: io::Error) -> Self {
        if let Some(problem) = DecodeError::advise_encoding(&error) {
            return Self::invalid("encoding", problem);
        }
        match error.kind() {
            io::ErrorKind::InvalidData => Self::file(error.to_string()),
            io::ErrorKind::FileTooLarge => Self::TooLarge(error.to_string()),
            _ => Self::Io(error),
        }
    }
}

/// Quotes the start of a user's text for an error or a note.
pub(crate) fn quoted(text: &str) -> String {
    let start: String = text.chars().take(60).map(|c| if c.is_control() { ' ' } else { c }).collect();
    format!("`{start}{}`", if text.chars().nth(60).is_some() { "…" } else { "" })
}

/// Quotes the first 20 names.
pub(crate) fn listed(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut names = names.into_iter();
    let mut shown: Vec<_> = names.by_ref().take(20).map(|name| quoted(name.as_ref())).collect();
    shown.extend(names.next().map(|_| "…".to_owned()));
    shown.join(", ")
}
