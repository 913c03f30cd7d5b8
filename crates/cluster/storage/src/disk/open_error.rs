//! Errors from opening a data directory.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

/// An error from opening a data directory. Messages include the path and, where possible, a remedy. A failed attempt
/// does not affect later attempts.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The path names something that is not a directory.
    #[error("{}: is not a directory", path.display())]
    NotADirectory {
        /// The path.
        path: PathBuf,
    },

    /// The directory contains unrelated files and was not modified.
    #[error("{}: is not empty and not a Tollgate data directory; choose another directory", path.display())]
    Foreign {
        /// The directory.
        path: PathBuf,
    },

    /// The directory was written by a newer release.
    #[error("{}: has format {found}, and this release reads up to {supported}; use a newer release, or remove this node from its cluster and join it again with an empty directory", path.display())]
    FutureFormat {
        /// The directory.
        path: PathBuf,
        /// The directory's format version.
        found: u32,
        /// The newest format version that this release supports.
        supported: u32,
    },

    /// Another process uses the directory.
    #[error("{}: is in use by {}", path.display(), Holder(*pid))]
    Locked {
        /// The directory.
        path: PathBuf,
        /// The ID of the process that holds the lock, if known.
        pid: Option<u32>,
    },

    /// A [`Replacement`](super::Replacement) was neither committed nor discarded.
    #[error("`tollgate recover` or `tollgate restore` was interrupted: run it again, or delete {} to abandon it", draft.display())]
    UnfinishedReplacement {
        /// The replacement's draft.
        draft: PathBuf,
    },

    /// The path is not writable.
    #[error("{}: cannot be written: {source}", path.display())]
    NotWritable {
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },

    /// The disk has no space for the required files.
    #[error("{}: no space left on the disk", path.display())]
    NoSpace {
        /// The file or directory.
        path: PathBuf,
    },

    /// Acknowledged log data is damaged. It is not skipped or repaired, because other replicas have intact copies.
    #[error("{}: damaged at offset {offset}: {reason}; remove this node from its cluster and join it again with an empty directory (a single node: start empty and run `tollgate restore`); never restore an older copy of the directory", file.display())]
    DamagedLog {
        /// The log file.
        file: PathBuf,
        /// The byte offset of the damage.
        offset: u64,
        /// Description of the damage.
        reason: String,
    },

    /// The options contradict each other.
    #[error("invalid storage options: {reason}")]
    InvalidOptions {
        /// A description of the invalid options.
        reason: String,
    },

    /// Any other I/O error.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl OpenError {
    /// Classifies an I/O error on `path`.
    pub(super) fn from_io(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::NoSpace { path },
            io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied => Self::NotWritable { path, source },
            io::ErrorKind::NotADirectory => Self::NotADirectory { path },
            _ => Self::Io { path, source },
        }
    }
}

struct Holder(Option<u32>);

impl std::fmt::Display for Holder {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Some(pid) => write!(formatter, "process {pid}"),
            None => formatter.write_str("another process"),
        }
    }
}
