//! Why a request to the batch service is refused.

use tollgate_api::{FieldError, InvalidLine};
use tollgate_gateway::{AccessError, SecretError};
use tollgate_jobs::Refusal;
use tollgate_node::{JobError, Node};
use tollgate_storage::StorageHealth;

/// Why a request to the batch service is refused.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum JobRequestError {
    /// A field is not allowed.
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// Lines of an upload are no messages. The first of them, and how many there are.
    #[error("{count} of the lines are no messages; the first is line {}: {}", lines[0].line, lines[0].error)]
    InvalidLines {
        /// The first of them.
        lines: Vec<InvalidLine>,
        /// Number of all.
        count: u64,
    },
    /// A secret cannot be stored.
    #[error("webhook.secret: {0}")]
    NoMasterKey(SecretError),
    /// The token of whoever asks is for a part of what this concerns.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// No worker has this id.
    #[error("there is no such worker")]
    UnknownWorker,
    /// There is no such thing, or its state does not allow it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The disk of this node is full.
    #[error("the disk is full, and nothing new is taken until it has room: {0}")]
    DiskFull(String),
    /// The cluster has no batch service, or nobody answers for the queue.
    #[error(transparent)]
    Unavailable(#[from] JobError),
}

impl JobRequestError {
    /// Why a change was not made by this node.
    pub(crate) fn of_change(node: &Node, error: JobError) -> Self {
        match (node.storage_health(), error) {
            (StorageHealth::Full { reason }, JobError::Unavailable(_)) => Self::DiskFull(reason),
            (_, error) => error.into(),
        }
    }
}
