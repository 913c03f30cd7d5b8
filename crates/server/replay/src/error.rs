//! Replay errors.

use std::io;
use std::path::Path;

use super::log_line::LineProblem;
use tollgate_config::ConfigError;

/// A failed replay. Displays as one line that names the cause.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A command-line label is invalid.
    #[error("{field}: {problem}")]
    Label {
        /// The label.
        field: String,
        /// Description of the error.
        problem: String,
    },
    /// The log cannot be read.
    #[error("{file}: {source}")]
    Unreadable {
        /// The path from the command line.
        file: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The log is empty.
    #[error("{file}: the log is empty")]
    Empty {
        /// The path from the command line.
        file: String,
    },
    /// No line of the log is a valid request.
    #[error("{file}: not an access log: none of its {lines} lines is a request (line {line}: {problem})")]
    NotALog {
        /// The path from the command line.
        file: String,
        /// Number of lines that were read.
        lines: u64,
        /// Number of the first line, from 1.
        line: u64,
        /// Description of the error.
        problem: String,
    },
    /// The gzip stream is truncated or corrupt before the first request.
    #[error("{file}: damaged before its first request: {problem}")]
    Damaged {
        /// The path from the command line.
        file: String,
        /// Description of the error.
        problem: String,
    },
    /// The report cannot be written.
    #[error("cannot write the report: {0}")]
    Write(#[from] io::Error),
}

impl ReplayError {
    /// Creates the error for an invalid command-line label.
    pub(super) fn label(name: &str, problem: &str) -> Self {
        Self::Label { field: format!("label {name}"), problem: problem.to_owned() }
    }

    /// Creates the error for a log that cannot be opened or read.
    pub(super) fn unreadable(file: &Path, source: io::Error) -> Self {
        Self::Unreadable { file: file.display().to_string(), source }
    }

    /// Creates the error for a log without requests, citing its first invalid line.
    pub(super) fn not_a_log(file: String, lines: u64, line: u64, problem: &LineProblem) -> Self {
        Self::NotALog { file, lines, line, problem: problem.to_string() }
    }
}
