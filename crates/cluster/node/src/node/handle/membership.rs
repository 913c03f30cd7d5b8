//! The node's API for changing limits and cluster membership.

use std::sync::atomic::Ordering;

use tollgate_limiter::{Limit, LimitName};
use tollgate_metadata::audit::{AuditEntry, Author};
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::join_tokens::JoinTokenUse;
use tollgate_metadata::limit_files::LimitFile;
use tollgate_metadata::state::{Applied, Change};
use tollgate_raft::NodeId;

use super::Node;
use crate::node::author::acting_for;

impl Node {
    /// Creates or replaces a limit, and waits until every node enforces it. Returns `true` if it is new.
    ///
    /// # Errors
    /// Fails if there are too many limits, or the metadata group cannot commit.
    pub async fn put_limit(&self, limit: Limit) -> Result<bool, ChangeError> {
        self.check_readable(std::slice::from_ref(&limit)).await?;
        Ok(self.changes.change(Change::PutLimit(limit)).await? == Applied::Created)
    }

    /// Removes a limit, with its buckets.
    ///
    /// # Errors
    /// Fails if the limit is unknown, or the metadata group cannot commit.
    pub async fn delete_limit(&self, name: LimitName) -> Result<(), ChangeError> {
        self.changes.change(Change::DeleteLimit(name)).await.map(drop)
    }

    /// Returns whether any node's configuration file matches the limit's current definition.
    pub fn is_from_file(&self, limit: &Limit) -> bool {
        self.meta.state().read(|state| state.is_from_file(limit))
    }

    /// Applies the configured limits that changed since this node last applied its file. Logs and skips an outdated
    /// file.
    ///
    /// # Errors
    /// Fails if there are too many limits, or the metadata group cannot commit.
    pub async fn apply_file(&self, mut file: LimitFile) -> Result<(), ChangeError> {
        self.omit_ignored(&mut file).await?;
        self.check_readable(&file.limits).await?;

        // A file dated in the future would make all later edits look old.
        file.modified_ms = file.modified_ms.map(|modified_ms| modified_ms.min(self.environment.clock.wall_ms()));
        let author = Author { name: format!("configuration of node {}", self.me), address: None, token: None };
        let applied = acting_for(author, self.changes.change(Change::ApplyFile(self.me, file))).await;
        if applied == Err(ChangeError::Superseded) {
            tracing::warn!(
                "the configuration file is older than one that the cluster has applied, so its limits are ignored: update or touch it, or start with --force"
            );
            self.file_applied.store(true, Ordering::Relaxed);
            return Ok(());
        }

        applied?;
        if !self.file_applied.swap(true, Ordering::Relaxed) {
            tracing::info!(node = self.me, limits = self.limits().len(), "applied configured limits");
        }
        Ok(())
    }

    /// Registers the address of a node that will join. Returns `true` if the node is new.
    ///
    /// # Errors
    /// Fails if there are too many nodes, or the metadata group cannot commit.
    pub async fn add_node(&self, node: NodeId, peer: String) -> Result<bool, ChangeError> {
        Ok(self.changes.change(Change::AddNode(node, peer)).await? == Applied::Created)
    }

    /// Starts removing a node. It leaves the membership once its shards have moved.
    ///
    /// # Errors
    /// Fails if the node is unknown or the last one serving, or the metadata group cannot commit.
    pub async fn remove_node(&self, node: NodeId) -> Result<(), ChangeError> {
        self.changes.change(Change::RemoveNode(node)).await.map(drop)
    }

    /// Starts or stops draining a node. A draining node transfers its leaderships.
    ///
    /// # Errors
    /// Fails if the node is unknown, or the metadata group cannot commit.
    pub async fn set_draining(&self, node: NodeId, draining: bool) -> Result<(), ChangeError> {
        self.changes.change(Change::SetDraining(node, draining)).await.map(drop)
    }

    /// Reads this node's copy of the audit trail, oldest entry first.
    pub fn audited<T>(&self, read: impl FnOnce(&mut dyn DoubleEndedIterator<Item = &AuditEntry>) -> T) -> T {
        self.meta.state().read(|state| read(&mut state.audit().entries()))
    }

    /// Records the creation of a join token in the audit trail.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn note_join_token(&self, token: u128) -> Result<(), ChangeError> {
        self.changes.change(Change::NoteJoinToken(token)).await.map(drop)
    }

    /// Redeems a join token for the data directory `instance`. `expires_s` is in Unix seconds.
    ///
    /// Returns `false` if the token has expired or another node has used it. The same node may retry.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn use_join_token(&self, token: u128, expires_s: u64, instance: u128) -> Result<bool, ChangeError> {
        let now_s = u64::try_from(self.environment.clock.read().wall_ns / 1_000_000_000).unwrap_or(0);
        if expires_s < now_s {
            return Ok(false);
        }
        let used = JoinTokenUse { token, expires_s, now_s, instance };
        let author = Author { name: format!("join token {token:032x}"), address: None, token: None };
        match acting_for(author, self.changes.change(Change::UseJoinToken(used))).await {
            Ok(_) => Ok(true),
            Err(ChangeError::TokenSpent) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
