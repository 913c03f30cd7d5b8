//! Founds the cluster, and changes its nodes and their placement.

use tollgate_limiter::Planted;

use super::{Applied, ClusterState, Duty, Member};
use crate::NodeId;
use crate::identity::Identity;
use crate::location::Location;
use crate::sharing::Sharing;

/// Maximum number of nodes in a cluster. Each node connects to all others.
pub const MAX_NODES: usize = 64;

impl ClusterState {
    pub(super) fn found(&mut self, identity: &Identity, sharing: Sharing, version: u32) -> Applied {
        self.header.version = self.header.version.max(version);
        if self.header.identity.is_none() {
            self.header.identity = Some(identity.clone());
            self.set_sharing(sharing);
            for (node, peer) in &identity.founders {
                self.nodes.insert(*node, Member { peer: peer.clone(), ..Member::default() });
            }
        }
        Applied::Done
    }

    /// Returns [`Applied::Created`] if the shards begin to share groups.
    pub(super) fn raise_version(&mut self, version: u32) -> Applied {
        self.header.version = self.header.version.max(version);
        if self.header.sharing != Sharing::Off {
            return Applied::Done;
        }
        self.set_sharing(Sharing::Converted);
        Applied::Created
    }

    /// Limits that are created from then on are colocated.
    pub(super) fn set_sharing(&mut self, sharing: Sharing) {
        self.header.sharing = sharing;
        if sharing != Sharing::Off {
            self.limits.colocate_new_limits();
        }
    }

    pub(super) fn introduce(&mut self, node: NodeId, peer: &str, http: &str, instance: u128) -> Applied {
        let applied = match self.nodes.get(&node) {
            Some(member) if member.instance.is_some_and(|known| known != instance) => return Applied::OtherData,
            Some(_) => Applied::Done,
            None if self.nodes.len() >= MAX_NODES => return Applied::TooManyNodes,
            None => Applied::Created,
        };
        let member = self.nodes.entry(node).or_default();
        member.peer = peer.to_owned();
        member.http = Some(http.to_owned());
        member.instance = Some(instance);
        applied
    }

    pub(super) fn locate(&mut self, node: NodeId, instance: u128, location: &Location) -> Applied {
        let (Some(identity), Some(member)) = (&self.header.identity, self.nodes.get(&node)) else {
            return Applied::UnknownNode;
        };
        if member.instance != Some(instance) {
            return Applied::OtherData;
        }
        if !self.header.topology.locate(node, location, identity.shards) {
            return Applied::Superseded;
        }
        self.replan();
        Applied::Done
    }

    pub(super) fn replan(&mut self) {
        let (replicas, staying) = (self.replicas(), self.staying());
        self.header.topology.replan(replicas, &staying);
    }

    pub(super) fn set_replication(&mut self, replication: u32) -> Applied {
        if replication == self.replication() {
            return Applied::Done;
        }
        self.header.history.replication = Some(replication);
        self.replan();
        Applied::Created
    }

    /// Registers an expected node, or updates its address if it has not introduced itself yet.
    pub(super) fn add_node(&mut self, node: NodeId, peer: &str) -> Applied {
        if self.nodes.iter().any(|(other, member)| *other != node && member.peer == peer) {
            return Applied::AddressTaken;
        }

        // A node that has introduced itself keeps its address.
        if let Some(member) = self.nodes.get_mut(&node) {
            if member.instance.is_some() && member.peer != peer {
                return Applied::ElsewhereAlready;
            }

            member.peer = peer.to_owned();
            return Applied::Done;
        }

        if self.nodes.len() >= MAX_NODES {
            return Applied::TooManyNodes;
        }

        self.nodes.insert(node, Member { peer: peer.to_owned(), ..Member::default() });
        debug_assert!(self.nodes.len() <= MAX_NODES, "{} nodes", self.nodes.len());
        Applied::Created
    }

    pub(super) fn set_duty(&mut self, node: NodeId, duty: Duty) -> Applied {
        let others = self.staying().into_iter().any(|other| other != node);
        match self.nodes.get_mut(&node) {
            None => Applied::UnknownNode,
            Some(_) if duty == Duty::Leaving && !others => Applied::LastNode,
            Some(member) => {
                // Starting or ending a drain does not cancel a removal.
                let leaves = member.duty == Duty::Leaving;
                member.duty = if leaves { Duty::Leaving } else { duty };
                Applied::Done
            }
        }
    }

    pub(super) fn cancel_removal(&mut self, node: NodeId) -> Applied {
        let Some(member) = self.nodes.get_mut(&node) else { return Applied::UnknownNode };
        if !Planted::CancelledNodeLeaves.is_made() {
            member.duty = Duty::Serving;
        }
        Applied::Done
    }

    pub(super) fn forget(&mut self, node: NodeId) -> Applied {
        // The removal was cancelled after the leader had planned this entry.
        if self.staying().contains(&node) {
            return Applied::Superseded;
        }
        self.files.forget(node);
        self.header.topology.forget(node);
        if self.nodes.remove(&node).is_some() { Applied::Done } else { Applied::UnknownNode }
    }
}
