//! Keeps the configuration of a joining node from changing the cluster's limits.
//!
//! A node's first file replaces no limit, but it creates missing ones, which an operator may have deleted. So a joiner
//! omits those from every file that it applies, until they are edited.

use std::io;

use tollgate_limiter::Limit;
use tollgate_metadata::change::{ChangeError, ChangeFailure};
use tollgate_metadata::limit_files::LimitFile;
use tollgate_raft::codec::{decode, encode};
use tollgate_storage::{GroupId, LogBatch, MetadataKey};

use super::Node;

impl Node {
    /// Returns the data directory's ID, if the node joined an existing cluster.
    pub fn joined_as(&self) -> Option<u128> {
        self.meta.has_joined().then_some(self.own.instance)
    }

    /// Removes the limits that the cluster lacked when this node joined, unless they have been edited since.
    pub(super) async fn omit_ignored(&self, file: &mut LimitFile) -> Result<(), ChangeError> {
        if !self.meta.has_joined() {
            return Ok(());
        }
        let ignored = self.update_ignored(&file.limits).await.map_err(|error| {
            tracing::error!(%error, "failed to record which configured limits are ignored");
            ChangeError::Unavailable(ChangeFailure::NotRunning)
        })?;
        for limit in ignored.iter().filter(|limit| self.lacks(limit)) {
            tracing::warn!(limit = %limit.name, "ignoring a configured limit that the cluster did not have when this node joined; create it through the API, or edit it and reload");
        }
        file.limits.retain(|limit| !ignored.contains(limit));
        Ok(())
    }

    async fn update_ignored(&self, configured: &[Limit]) -> io::Result<Vec<Limit>> {
        let storage = &self.environment.storage;
        let stored = storage.metadata(GroupId(0), MetadataKey::IgnoredLimits);
        let before: Vec<Limit> = stored.map(|bytes| decode(&bytes)).transpose()?.unwrap_or_default();
        let is_first = !self.meta.state().read(|state| state.has_file_of(self.me));
        let is_ignored = |limit: &&Limit| before.contains(limit) || is_first && self.lacks(limit);
        let ignored: Vec<Limit> = configured.iter().filter(is_ignored).cloned().collect();

        if ignored != before {
            let mut batch = LogBatch::new();
            batch.put_metadata(GroupId(0), MetadataKey::IgnoredLimits, encode(&ignored));
            storage.write(batch).await.map_err(io::Error::other)?;
            storage.sync().await.map_err(io::Error::other)?;
        }
        Ok(ignored)
    }

    fn lacks(&self, limit: &Limit) -> bool {
        self.meta.state().read(|state| state.limits().get(limit.name.as_str()).is_none())
    }
}
