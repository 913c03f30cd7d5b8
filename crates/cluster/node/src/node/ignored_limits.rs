//! Stores the configured limits that the cluster did not have when this node joined.

use std::io;

use tollgate_limiter::Limit;
use tollgate_migration::{read_limits, write_limits};
use tollgate_storage::{GroupId, LogBatch, MetadataKey, Storage};

/// The limits that a node omits from its file until they are edited.
#[derive(Debug, Default, PartialEq)]
pub struct IgnoredLimits(pub Vec<Limit>);

impl IgnoredLimits {
    /// Reads the list. It is empty if none was saved.
    ///
    /// # Errors
    /// Fails if the list cannot be decoded.
    pub fn load(storage: &dyn Storage) -> io::Result<Self> {
        let stored = storage.metadata(GroupId(0), MetadataKey::IgnoredLimits);
        Ok(Self(stored.map(|bytes| read_limits(&bytes)).transpose()?.unwrap_or_default()))
    }

    /// Replaces the list durably.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub async fn save(&self, storage: &dyn Storage, cluster_version: u32) -> io::Result<()> {
        let mut batch = LogBatch::new();
        batch.put_metadata(GroupId(0), MetadataKey::IgnoredLimits, write_limits(&self.0, cluster_version));
        storage.write(batch).await.map_err(io::Error::other)?;
        storage.sync().await.map_err(io::Error::other)
    }
}
