//! Changes of the limits and the nodes, as they are asked for at a node.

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
    /// Creates or replaces a limit; `true` when it is new. When this returns, it holds on every node.
    ///
    /// # Errors
    /// Too many limits, or a group that cannot commit.
    pub async fn put_limit(&self, limit: Limit) -> Result<bool, ChangeError> {
        self.check_readable(std::slice::from_ref(&limit)).await?;
        Ok(self.changes.change(Change::PutLimit(limit)).await? == Applied::Created)
    }

    /// Removes a limit, with its buckets.
    ///
    /// # Errors
    /// An unknown limit, or a group that cannot commit.
    pub async fn delete_limit(&self, name: LimitName) -> Result<(), ChangeError> {
        self.changes.change(Change::DeleteLimit(name)).await.map(drop)
    }

    /// True if some node's configuration file defines the limit as it is now.
    pub fn is_from_file(&self, limit: &Limit) -> bool {
        self.meta.state().read(|state| state.is_from_file(limit))
    }

    /// Applies what has changed in the configuration file's limits since this node applied them last. An outdated file is logged and skipped.
    ///
    /// # Errors
    /// Too many limits, or a group that cannot commit.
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
            tracing::info!(node = self.me, limits = self.limits().len(), "the limits of the configuration are applied");
        }
        Ok(())
    }

    /// Expects a node at an address, which is to introduce itself; `true` when it was not known.
    ///
    /// # Errors
    /// Too many nodes, or a group that cannot commit.
    pub async fn add_node(&self, node: NodeId, peer: String) -> Result<bool, ChangeError> {
        Ok(self.changes.change(Change::AddNode(node, peer)).await? == Applied::Created)
    }

    /// Has a node leave the cluster. Its shards move to others, and when they have, it is forgotten.
    ///
    /// # Errors
    /// An unknown node, the only one that serves, or a group that cannot commit.
    pub async fn remove_node(&self, node: NodeId) -> Result<(), ChangeError> {
        self.changes.change(Change::RemoveNode(node)).await.map(drop)
    }

    /// Has a node lead nothing, or lead again.
    ///
    /// # Errors
    /// An unknown node, or a group that cannot commit.
    pub async fn set_draining(&self, node: NodeId, draining: bool) -> Result<(), ChangeError> {
        self.changes.change(Change::SetDraining(node, draining)).await.map(drop)
    }

    /// Reads the audit trail, in the order in which it was made, as far as this node knows it.
    pub fn audited<T>(&self, read: impl FnOnce(&mut dyn DoubleEndedIterator<Item = &AuditEntry>) -> T) -> T {
        self.meta.state().read(|state| read(&mut state.audit().entries()))
    }

    /// Has the audit trail tell that a token was made by which a node can join.
    ///
    /// # Errors
    /// A group that cannot commit.
    pub async fn note_join_token(&self, token: u128) -> Result<(), ChangeError> {
        self.changes.change(Change::NoteJoinToken(token)).await.map(drop)
    }

    /// Lets the node with these data join by a token of this number, which expires so many seconds after 1970; `false` when it has expired or let
    /// another node in. The same node may come again.
    ///
    /// # Errors
    /// A group that cannot commit.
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
