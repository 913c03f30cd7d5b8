//! The openraft type configuration and its aliases.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_storage::RecordView;

/// A node's number in its cluster.
pub type NodeId = u64;

openraft::declare_raft_types!(
    /// The openraft type configuration shared by all groups.
    pub TypeConfig:
        D = Payload,
        R = Payload,
        NodeId = NodeId,
        Node = openraft::BasicNode,
);

/// Uniquely identifies a leadership within a group, by term and node.
pub type LeaderId = openraft::alias::CommittedLeaderIdOf<TypeConfig>;

/// The term of a leadership.
pub fn term_of(leadership: LeaderId) -> u64 {
    leadership.term
}

/// The leadership of a node in a term.
pub fn leadership(term: u64, node: NodeId) -> LeaderId {
    openraft::vote::RaftLeaderId::new(term, node)
}

/// An entry's leadership and index.
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
/// A command, a membership, or the blank entry of a new leader.
pub type EntryContent = openraft::EntryPayload<Payload, openraft::Membership<NodeId, openraft::BasicNode>>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
/// A membership, and the entry that set it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// The position of a snapshot in its log.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type AppendEntries = openraft::raft::AppendEntriesRequest<TypeConfig>;

/// A snapshot on one node.
pub(crate) enum SnapshotData {
    /// The encoded state.
    Encoded(Bytes),
    /// A view of an on-disk state.
    Records(RecordView),
    /// Records received from another node, staged in storage until they are installed.
    Received,
}

/// An encoded command or command result.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct Payload(pub Bytes);

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
