//! Checks that a replica acknowledges a vote, entries or a snapshot only once they would survive a power loss.
//!
//! Each response is compared with the synced part of its sender's disk at the moment that it is sent. A missing sync
//! therefore shows without a crash.

use std::collections::BTreeMap;

use futures::FutureExt;
use tollgate_node::{NodeId, decode};
use tollgate_raft::RaftRejection;
use tollgate_storage::{GroupId, MemoryStorage, MetadataKey, Storage};

use super::Violation;
use crate::disk::Disk;
use crate::raft_format::{Ballot, Entry, GroupRequest, LogId, SnapshotMeta, Vote, VoteResponse, read};

pub(crate) const PROMISE: &str = "nothing is acknowledged before it is durable";

/// What a positive response to a request declares durable.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Claim {
    Vote(Ballot),
    /// The leader's ballot, and the log up to this entry.
    Entries(Ballot, LogId),
    /// The leader's ballot, and the state up to this entry.
    Snapshot(Ballot, LogId),
}

impl Claim {
    pub(crate) fn of(request: &GroupRequest) -> Option<Self> {
        match request {
            GroupRequest::Vote(((ballot, _), ..)) => Some(Self::Vote(*ballot)),
            GroupRequest::Append(((ballot, _), _, entries, _)) => Some(Self::Entries(*ballot, entries.last()?.0)),
            GroupRequest::Snapshot(((ballot, _), meta, .., true)) => Some(Self::Snapshot(*ballot, meta.0?)),
            GroupRequest::Snapshot(_) | GroupRequest::PreVote(_) | GroupRequest::Transfer(..) => None,
        }
    }

    fn is_made_by(self, response: &[u8]) -> bool {
        type Response<T> = Result<T, RaftRejection>;
        match self {
            Self::Vote(_) => read::<Response<VoteResponse>>(response).is_ok_and(|(_, is_granted, _)| is_granted),
            // Success is the first variant, and has no fields.
            Self::Entries(..) => matches!(decode::<Response<u32>>(response), Ok(Ok(0))),
            Self::Snapshot(ballot, _) => read::<Response<Vote>>(response).is_ok_and(|vote| vote.0 == ballot),
        }
    }
}

#[derive(Default)]
pub(crate) struct Durability {
    disks: BTreeMap<NodeId, Disk>,
    /// Groups with higher numbers store records instead of snapshots.
    shards: u32,
    /// The first violation.
    pub(crate) violation: Option<Violation>,
}

impl Durability {
    /// Registers the disk of a process that starts.
    pub(crate) fn watch(&mut self, node: NodeId, disk: Disk, shards: u32) {
        self.disks.insert(node, disk);
        self.shards = shards;
    }

    /// Checks a response that `node` is sending.
    pub(crate) fn check(&mut self, node: NodeId, group: u32, claim: Claim, response: &[u8]) {
        if claim.is_made_by(response) && !self.is_durable(&self.disks[&node].durable(), GroupId(group), claim) {
            let how = format!("node {node} acknowledged {claim:?} in group {group}");
            self.violation.get_or_insert(Violation { promise: PROMISE, how });
        }
    }

    fn is_durable(&self, disk: &MemoryStorage, group: GroupId, claim: Claim) -> bool {
        let voted = disk.metadata(group, MetadataKey::Vote).map(|vote| read::<Vote>(&vote).0);
        match claim {
            Claim::Vote(ballot) => voted >= Some(ballot),
            // A later leader may already have replaced the entries.
            Claim::Entries(ballot, _) | Claim::Snapshot(ballot, _) if voted != Some(ballot) => voted > Some(ballot),
            // Records are not on this disk.
            Claim::Snapshot(..) if group.0 > self.shards => true,
            Claim::Entries(_, last) | Claim::Snapshot(_, last) => {
                entry_at(disk, group, last.1) == Some(last) || self.compacted(disk, group) >= Some(last)
            }
        }
    }

    /// Returns the last entry that the group no longer needs in its log.
    fn compacted(&self, disk: &MemoryStorage, group: GroupId) -> Option<LogId> {
        if group.0 > self.shards {
            return disk.metadata(group, MetadataKey::Purged).map(|purged| read(&purged));
        }
        read::<SnapshotMeta>(&disk.load_snapshot(group).now_or_never()?.ok()??.meta).0
    }
}

fn entry_at(disk: &MemoryStorage, group: GroupId, index: u64) -> Option<LogId> {
    let (_, entry) = disk.entries(group, index..index + 1).now_or_never()?.ok()?.pop()?;
    Some(read::<Entry>(&entry).0)
}
