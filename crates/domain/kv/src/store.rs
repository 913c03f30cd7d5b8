//! Traits for reading and writing an ordered byte map.

use std::ops::{ControlFlow, Range};

/// A failed store operation. The replica must stop, because the operation may have succeeded on other replicas.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum StoreError {
    /// The disk failed.
    #[error("the store failed: {reason}")]
    Failed {
        /// Description of the failure.
        reason: String,
    },
    /// A record is corrupt.
    #[error("a record of table {table} cannot be read: {reason}")]
    Damaged {
        /// The table's byte.
        table: u8,
        /// Description of the damage.
        reason: String,
    },
}

/// A callback that receives a key and value, and returns whether to continue the scan.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// A store that can be read.
pub trait Read {
    /// The value of a key.
    ///
    /// # Errors
    /// See [`StoreError`].
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Visits the keys of a range in order, until `visit` returns `Break`.
    ///
    /// # Errors
    /// See [`StoreError`].
    fn scan(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreError>;
}

/// A store that can be changed.
pub trait Store: Read {
    /// Sets the value of a key.
    ///
    /// # Errors
    /// See [`StoreError`].
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError>;

    /// Removes a key, if it is there.
    ///
    /// # Errors
    /// See [`StoreError`].
    fn remove(&mut self, key: &[u8]) -> Result<(), StoreError>;

    /// Returns a read-only view of the store.
    fn as_read(&self) -> &dyn Read;
}
