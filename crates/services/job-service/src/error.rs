//! The errors of the batch service.

use tollgate_api::{FieldError, InvalidLine};
use tollgate_api_service::{AccessError, SecretError};
use tollgate_jobs::Refusal;
use tollgate_node::{JobError, Node};
use tollgate_storage::StorageHealth;

/// Why a request to the batch service failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum JobRequestError {
    /// A request field is invalid.
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// An upload contains invalid lines.
    #[error("found {count} invalid line(s); the first is line {}: {}", lines[0].line, lines[0].error)]
    InvalidLines {
        /// The first invalid lines.
        lines: Vec<InvalidLine>,
        /// The total number of invalid lines.
        count: u64,
    },
    /// The webhook secret could not be encrypted.
    #[error("webhook.secret: {0}")]
    NoMasterKey(SecretError),
    /// The caller's token does not permit the request.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// No worker has this id.
    #[error("no such worker")]
    UnknownWorker,
    /// The resource does not exist, or its state does not allow the request.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The disk of this node is full.
    #[error("the disk is full; writes are rejected until space is freed: {0}")]
    DiskFull(String),
    /// The temporary files of an export could not be written.
    #[error("failed to build the workbook; check the node's free disk space, or use another format: {0}")]
    Export(String),
    /// The batch service is disabled, or the queue's job group is unavailable.
    #[error(transparent)]
    Unavailable(#[from] JobError),
}

impl JobRequestError {
    /// Converts the error of a failed write. Reports a full disk on this node in preference to an unavailable group.
    pub(crate) fn of_change(node: &Node, error: JobError) -> Self {
        match (node.storage_health(), error) {
            (StorageHealth::Full { reason }, JobError::Unavailable(_)) => Self::DiskFull(reason),
            (_, error) => error.into(),
        }
    }
}
