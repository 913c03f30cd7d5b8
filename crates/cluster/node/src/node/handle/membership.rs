//! The node's API for changing cluster membership.

use tollgate_metadata::audit::{AuditEntry, Author};
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::history::MAX_REPLICATION;
use tollgate_metadata::join_tokens::JoinTokenUse;
use tollgate_metadata::removal::{self, RemovalRisk};
use tollgate_metadata::state::{Applied, Change, Duty};
use tollgate_raft::NodeId;

use super::Node;
use crate::node::author::acting_for;

/// Changes the nodes of the cluster and its replication.
#[derive(Clone, Copy)]
pub struct Membership<'a> {
    node: &'a Node,
}

impl Node {
    /// Returns the handle that changes the nodes of the cluster and its replication.
    pub fn membership(&self) -> Membership<'_> {
        Membership { node: self }
    }

    /// Reads this node's copy of the audit trail, oldest entry first.
    pub fn read_audit<T>(&self, read: impl FnOnce(&mut dyn DoubleEndedIterator<Item = &AuditEntry>) -> T) -> T {
        self.meta.state().read(|state| read(&mut state.audit().entries()))
    }
}

impl Membership<'_> {
    /// Registers the address of a node that will join. Returns `true` if the node is new.
    ///
    /// # Errors
    /// Fails if there are too many nodes, or the metadata group cannot commit.
    pub async fn add_node(self, node: NodeId, peer: String) -> Result<bool, ChangeError> {
        Ok(self.node.changes.change(Change::AddNode(node, peer)).await? == Applied::Created)
    }

    /// Starts removing a node. It leaves the membership once its shards have moved.
    ///
    /// # Errors
    /// Fails if the node is unknown or the last one serving, or the metadata group cannot commit.
    pub async fn remove_node(self, node: NodeId) -> Result<(), ChangeError> {
        self.node.changes.change(Change::RemoveNode(node)).await.map(drop)
    }

    /// Returns what the removal of a node would cost, given the nodes whose replicas count now.
    pub async fn removal_risk(self, node: NodeId) -> Option<RemovalRisk> {
        let up = self.node.probe_members().await.up;
        self.node.meta.state().read(|state| removal::risk(state, node, &up))
    }

    /// Makes a node serve again: ends its drain, or cancels its removal.
    ///
    /// # Errors
    /// Fails if the node is unknown or has already left, or the metadata group cannot commit.
    pub async fn resume_node(self, node: NodeId) -> Result<(), ChangeError> {
        let is_leaving = || {
            self.node
                .meta
                .state()
                .read(|state| state.nodes().get(&node).is_some_and(|member| member.duty == Duty::Leaving))
        };
        if !is_leaving() {
            self.node.membership().set_draining(node, false).await?;
        }

        // This node may have learned of the removal only with that change.
        if is_leaving() {
            self.node.changes.change(Change::CancelRemoval(node)).await?;
        }
        Ok(())
    }

    /// Returns the number of replicas that each shard and job group has once there are as many nodes.
    pub fn replication(self) -> u32 {
        self.node.meta.state().read(|state| state.replication())
    }

    /// Changes the replication factor. The replicas then follow, one group at a time. Returns `false` if it is unchanged.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn set_replication(self, replication: u32) -> Result<bool, ChangeError> {
        assert!((1..=MAX_REPLICATION).contains(&replication), "invalid replication factor {replication}");
        Ok(self.node.changes.change(Change::SetReplication(replication)).await? == Applied::Created)
    }

    /// Starts or stops draining a node. A draining node transfers its leaderships.
    ///
    /// # Errors
    /// Fails if the node is unknown, or the metadata group cannot commit.
    pub async fn set_draining(self, node: NodeId, draining: bool) -> Result<(), ChangeError> {
        self.node.changes.change(Change::SetDraining(node, draining)).await.map(drop)
    }

    /// Records the creation of a join token in the audit trail.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn record_join_token(self, token: u128) -> Result<(), ChangeError> {
        self.node.changes.change(Change::NoteJoinToken(token)).await.map(drop)
    }

    /// Redeems a join token for the data directory `instance`. `expires_s` is in Unix seconds.
    ///
    /// Returns `false` if the token has expired or another node has used it. The same node may retry.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn use_join_token(self, token: u128, expires_s: u64, instance: u128) -> Result<bool, ChangeError> {
        let now_s = u64::try_from(self.node.environment.clock.read().wall_ns / 1_000_000_000).unwrap_or(0);
        if expires_s < now_s {
            return Ok(false);
        }
        let used = JoinTokenUse { token, expires_s, now_s, instance };
        let author = Author { name: format!("join token {token:032x}"), address: None, token: None };
        match acting_for(author, self.node.changes.change(Change::UseJoinToken(used))).await {
            Ok(_) => Ok(true),
            Err(ChangeError::TokenSpent) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
