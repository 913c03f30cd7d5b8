//! The node's API for changing limits.

use tollgate_limiter::{Limit, LimitName};
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::condition::Unchanged;
use tollgate_metadata::state::{Applied, Change};

use super::Node;

/// Creates, changes and deletes limits.
#[derive(Clone, Copy)]
pub struct LimitAdmin<'a> {
    node: &'a Node,
}

impl Node {
    /// Returns the handle that creates, changes and deletes limits.
    pub fn limit_admin(&self) -> LimitAdmin<'_> {
        LimitAdmin { node: self }
    }
}

impl LimitAdmin<'_> {
    /// Creates or replaces a limit, and waits until every node enforces it. Returns `true` if it is new.
    ///
    /// # Errors
    /// Fails if there are too many limits, or the metadata group cannot commit.
    pub async fn put(self, limit: Limit) -> Result<bool, ChangeError> {
        self.node.limit_admin().put_if(limit, None).await
    }

    /// Like [`LimitAdmin::put`], under a condition that the metadata leader checks.
    ///
    /// # Errors
    /// Also fails with [`ChangeError::Superseded`] if the condition does not hold.
    pub async fn put_if(self, limit: Limit, condition: Option<Unchanged>) -> Result<bool, ChangeError> {
        Ok(self.node.changes.change_if(Change::PutLimit(limit), condition).await? == Applied::Created)
    }

    /// Puts the limits in order, as one change if they [fit into one](Node::in_changes).
    ///
    /// # Errors
    /// As [`LimitAdmin::put_if`].
    pub async fn put_all(self, limits: &[Limit], condition: Option<Unchanged>) -> Result<(), ChangeError> {
        for part in self.node.in_changes(limits) {
            self.node.changes.change_if(Change::PutLimits(part.to_vec()), condition.clone()).await?;
        }
        Ok(())
    }

    /// Returns the names of the limits in any node's configuration file, even if the API has changed them since.
    pub fn names_in_files(self) -> Vec<LimitName> {
        self.node.meta.state().read(|state| state.names_in_files().cloned().collect())
    }

    /// Removes a limit, with its buckets.
    ///
    /// # Errors
    /// Fails if the limit is unknown, or the metadata group cannot commit.
    pub async fn delete(self, name: LimitName) -> Result<(), ChangeError> {
        self.node.limit_admin().delete_if(name, None).await
    }

    /// Like [`LimitAdmin::delete`], under a condition that the metadata leader checks.
    ///
    /// # Errors
    /// Also fails with [`ChangeError::Superseded`] if the condition does not hold.
    pub async fn delete_if(self, name: LimitName, condition: Option<Unchanged>) -> Result<(), ChangeError> {
        self.node.changes.change_if(Change::DeleteLimit(name), condition).await.map(drop)
    }
}
