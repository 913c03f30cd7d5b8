//! True if the storage still does its work.

/// Health of the storage, as `/health` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageHealth {
    /// Writes go through.
    Healthy,
    /// The disk is full. Writes wait, in order, and go on by themselves when there is space; reads work.
    Full {
        /// Description of the write that did not fit, for a person.
        reason: String,
    },
    /// The disk failed. Every further write is refused until the node restarts; reads may still work.
    Failed {
        /// Description of the failure, for a person.
        reason: String,
    },
}

impl StorageHealth {
    /// True if writes go through.
    pub fn is_healthy(&self) -> bool {
        *self == Self::Healthy
    }
}
