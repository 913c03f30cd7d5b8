//! The reasons why a file cannot be decoded.

use std::io;

use crate::encoding::Encoding;

/// Content that is not text in its encoding. The message never quotes it. Lines count from 1.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DecodeError {
    /// The content starts with the signature of this compression format.
    #[error("the file is compressed with {0}; decompress it first")]
    Compressed(&'static str),
    /// The content starts with the signature of this binary format.
    #[error("the file is {0}, not text")]
    Format(&'static str),
    /// The content has a NUL. UTF-16 and UTF-32 are full of them when they are read as UTF-8.
    #[error(
        "line {line} has a NUL character, as in UTF-16 without a byte order mark or UTF-32; save the file as UTF-8"
    )]
    Nul {
        /// The first line with a NUL.
        line: u64,
    },
    /// The content has no byte order mark, and is invalid in the encoding that the caller chose.
    #[error("line {line} is not valid {encoding}; save the file as UTF-8")]
    Malformed {
        /// The caller's encoding.
        encoding: Encoding,
        /// The first invalid line.
        line: u64,
    },
    /// The content is invalid in the encoding that its byte order mark declares.
    #[error("line {line} is not valid {encoding}, which the byte order mark declares; save the file again as UTF-8")]
    Damaged {
        /// The mark's encoding.
        encoding: Encoding,
        /// The first invalid line.
        line: u64,
    },
}

impl DecodeError {
    /// Describes the error of a reader for an interface that has the option `encoding`. Returns `None` if that option
    /// is no remedy.
    pub fn advise_encoding(error: &io::Error) -> Option<String> {
        let example = match error.get_ref()?.downcast_ref()? {
            Self::Nul { .. } => "utf-16le",
            Self::Malformed { .. } => "windows-1250 or windows-1252",
            Self::Compressed(_) | Self::Format(_) | Self::Damaged { .. } => return None,
        };
        Some(format!("{error}, or set `encoding` to its encoding, such as {example}"))
    }
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}
