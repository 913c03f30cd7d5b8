//! Keeps the configuration of a joining node from changing the cluster's limits.
//!
//! A node's first file replaces no limit, but it creates missing ones, which an operator may have deleted. So a joiner
//! omits those from every file that it applies, until they are edited. It continues to do so after a recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use tollgate_limiter::Limit;
use tollgate_metadata::change::{ChangeError, ChangeFailure};
use tollgate_metadata::earlier_defaults::is_unedited;
use tollgate_metadata::limit_files::LimitFile;

use super::Node;
use crate::IgnoredLimits;

impl Node {
    /// Returns the data directory's ID, if the node joined an existing cluster.
    pub fn joined_as(&self) -> Option<u128> {
        self.meta.has_joined().then_some(self.own.instance)
    }

    /// Removes the limits that the cluster lacked when this node joined, unless they have been edited since.
    pub(super) async fn omit_ignored(&self, file: &mut LimitFile) -> Result<(), ChangeError> {
        let ignored = self.update_ignored(&file.limits).await.map_err(|error| {
            tracing::error!(%error, "failed to record which configured limits are ignored");
            ChangeError::Unavailable(ChangeFailure::NotRunning)
        })?;
        for limit in ignored.iter().filter(|limit| self.lacks(limit)) {
            tracing::warn!(limit = %limit.name, "ignoring a configured limit that the cluster did not have when this node joined; create it through the API, or edit it and reload");
        }
        let ignored: BTreeSet<_> = ignored.iter().map(|limit| &limit.name).collect();
        file.limits.retain(|limit| !ignored.contains(&limit.name));
        Ok(())
    }

    async fn update_ignored(&self, configured: &[Limit]) -> io::Result<Vec<Limit>> {
        let storage = &*self.environment.storage;
        let before = IgnoredLimits::load(storage)?;
        let is_joining = self.meta.has_joined() && !self.meta.state().read(|state| state.has_file_of(self.me));
        let by_name: BTreeMap<_, _> = before.0.iter().map(|stored| (&stored.name, stored)).collect();
        let was_ignored = |limit: &Limit| by_name.get(&limit.name).is_some_and(|stored| is_unedited(stored, limit));
        let is_ignored = |limit: &&Limit| was_ignored(limit) || is_joining && self.lacks(limit);
        let ignored = IgnoredLimits(configured.iter().filter(is_ignored).cloned().collect());

        if ignored != before {
            ignored.save(storage, self.cluster_version()).await?;
        }
        Ok(ignored.0)
    }

    fn lacks(&self, limit: &Limit) -> bool {
        self.meta.state().read(|state| state.limits().get(limit.name.as_str()).is_none())
    }
}
