//! The node's API for the pause of a restored cluster.

use tollgate_metadata::change::ChangeError;
use tollgate_metadata::state::{Applied, Change};

use super::Node;

impl Node {
    /// Returns whether the cluster was restored from a backup, and has not been resumed.
    ///
    /// A pause begins with a cluster's first state, so a stale replica can only report it for too long.
    pub fn is_paused(&self) -> bool {
        self.meta.state().read(|state| state.is_paused())
    }

    /// Ends the pause on every node. Returns `false` if the cluster was not paused.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn resume_cluster(&self) -> Result<bool, ChangeError> {
        Ok(self.is_paused() && self.changes.change(Change::Resume(self.wall_ms())).await? == Applied::Created)
    }
}
