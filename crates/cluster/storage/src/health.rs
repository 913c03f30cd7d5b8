//! Storage health states.

/// Health of the storage, as `/health` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageHealth {
    /// The storage accepts writes.
    Healthy,
    /// The disk is full. Writes use a small reserve. Beyond it, they are queued in order and resume automatically when
    /// space is available. Reads still work.
    Full {
        /// A human-readable description of the write error.
        reason: String,
    },
    /// The disk failed. Writes are rejected until the node restarts. Reads may still work.
    Failed {
        /// A human-readable description of the failure.
        reason: String,
    },
}

impl StorageHealth {
    /// Returns whether the storage accepts writes.
    pub fn is_healthy(&self) -> bool {
        *self == Self::Healthy
    }
}
