//! Turns the state of a lost cluster into the first state of its successor.
//!
//! The successor is the lost cluster without its other nodes. If it comes from a backup, it is also paused.

use std::collections::BTreeMap;

use tollgate_limiter::Planted;

use super::{Applied, ClusterState, Member};
use crate::NodeId;
use crate::audit::{AuditEvent, Author};
use crate::pause::Pause;
use crate::sharing::Sharing;

/// A cluster of one node that continues from recovered data.
#[derive(Clone, Debug)]
pub struct Successor {
    /// Its new ID, which the nodes of the lost cluster reject.
    pub cluster: u128,
    /// Its only node.
    pub node: NodeId,
    /// That node's peer address.
    pub peer: String,
    /// The ID of that node's data directory.
    pub instance: u128,
    /// The time of the recovery, in Unix milliseconds.
    pub at_ms: i64,
    /// The time of the backup that it is restored from; `None` if it is recovered from data directories.
    pub backup_ms: Option<i64>,
}

impl ClusterState {
    /// Replaces the identity and the members, and keeps all else. `limits_version` is the latest that any recovered shard
    /// has applied, which may be later than this state. A state without an identity stays unchanged.
    pub fn succeed(&mut self, successor: &Successor, limits_version: u64) {
        let replication = self.replication();
        self.inherit_configuration(successor.node);
        let Some(identity) = &mut self.header.identity else { return };
        let Successor { cluster, node, ref peer, instance, at_ms, backup_ms } = *successor;
        let predecessor = std::mem::replace(&mut identity.cluster, cluster);
        (identity.replication, identity.founders) = (replication, BTreeMap::from([(node, peer.clone())]));
        self.nodes =
            BTreeMap::from([(node, Member { peer: peer.clone(), instance: Some(instance), ..Member::default() })]);
        self.header.topology.forget_nodes();
        self.set_sharing(Sharing::SinceFounding);

        let history = &mut self.header.history;
        (history.replication, history.predecessor) = (None, Some(predecessor));
        history.last_backup_ms = history.last_backup_ms.max(backup_ms);

        if backup_ms.is_some() && !self.is_paused() {
            self.header.pause = Some(Pause { since_ms: at_ms, until_ms: None });
        }
        if !Planted::RecoveredLimitsLag.is_made() {
            self.limits.supersede(limits_version);
        }

        let name = if backup_ms.is_some() { "tollgate restore" } else { "tollgate recover" };
        let author = Author { name: name.to_owned(), address: None, token: None };
        self.audit.add(&author, at_ms, AuditEvent::Recovered { predecessor, backup_ms });
    }

    /// Lets `heir` compare its next configuration with the one that it, or else another node, applied last.
    fn inherit_configuration(&mut self, heir: NodeId) {
        let Some(identity) = &self.header.identity else { return };
        if let Some(source) = self.files.bequeath(heir, |node| identity.founders.contains_key(&node)) {
            self.catalog.copy_configured(source, heir);
        }
    }

    pub(super) fn resume(&mut self, at_ms: i64) -> Applied {
        let Some(pause) = self.header.pause.as_mut().filter(|pause| pause.is_active()) else { return Applied::Done };
        pause.until_ms = Some(at_ms);
        Applied::Created
    }
}

#[cfg(test)]
mod tests;
