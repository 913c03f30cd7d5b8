//! The errors of `tollgate demo`.

use std::io;

use tollgate_daemon::ServeError;

/// An error that stops the demo.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// The temporary directory cannot be created.
    #[error("cannot create a temporary directory (TMPDIR selects its parent): {0}")]
    Folder(io::Error),
    /// The node failed.
    #[error(transparent)]
    Serve(#[from] ServeError),
    /// The example provider or a signal handler failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The node did not respond.
    #[error("cannot reach the demo's node: {0}")]
    Unreachable(#[from] reqwest::Error),
    /// The node rejected a request.
    #[error("cannot create the example data: {path} returned {status}: {body}")]
    Rejected {
        /// Path of the request.
        path: String,
        /// HTTP status of the response.
        status: u16,
        /// Body of the response.
        body: String,
    },
}
