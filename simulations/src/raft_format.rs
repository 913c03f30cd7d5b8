//! Raft's messages and stored values, declared independently of the code under test. Their encoding is positional and
//! stable across releases.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tollgate_node::{CLUSTER_VERSION, NodeId};

/// A term and its candidate, in Raft's order.
pub(crate) type Ballot = (u64, NodeId);
/// A ballot, and whether a quorum has granted it.
pub(crate) type Vote = (Ballot, bool);
/// An entry's proposer and index.
pub(crate) type LogId = (Ballot, u64);
pub(crate) type Entry = (LogId, Payload);
/// The leader's vote, the preceding entry, the new entries, and the last committed one.
pub(crate) type Append = (Vote, Option<LogId>, Vec<Entry>, Option<LogId>);
/// The last entry, the membership, and an unused name.
pub(crate) type SnapshotMeta = (Option<LogId>, (Option<LogId>, Membership), String);
/// The leader's vote, the snapshot, the part's offset and data, and whether it is the last part.
pub(crate) type SnapshotPart = (Vote, SnapshotMeta, u64, Bytes, bool);
/// The candidate's vote, its last entry, and whether it follows a transfer.
pub(crate) type VoteRequest = (Vote, Option<LogId>, bool);
/// The voter's vote, whether it is granted, and its last entry.
pub(crate) type VoteResponse = (Vote, bool, Option<LogId>);

#[derive(Deserialize)]
#[expect(dead_code, reason = "a positional encoding needs every field")]
pub(crate) enum Payload {
    Blank,
    Command(Bytes),
    Membership(Membership),
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Membership {
    /// One set, or two during joint consensus.
    pub(crate) voters: Vec<BTreeSet<NodeId>>,
    /// Voters and learners, with an unused address.
    pub(crate) nodes: BTreeMap<NodeId, String>,
}

/// A request to one group.
#[derive(Deserialize)]
#[expect(dead_code, reason = "a positional encoding needs every field")]
pub(crate) enum GroupRequest {
    Append(Append),
    Vote(VoteRequest),
    PreVote(VoteRequest),
    Transfer(Vote, NodeId, Option<LogId>),
    Snapshot(SnapshotPart),
}

impl GroupRequest {
    /// Decodes a peer request and its group. Returns `None` for heartbeats and for requests outside of Raft.
    pub(crate) fn of(request: &[u8]) -> Option<(u32, Self)> {
        // The cluster version precedes a request once it has risen.
        let request = request.strip_prefix(&[CLUSTER_VERSION as u8]).unwrap_or(request);

        // After the encoding come two tags, which both select the first variant.
        (request.get(1..9)? == [0; 8]).then(|| read::<(u64, _)>(request).1)
    }
}

/// Decodes a value that a node has encoded.
pub(crate) fn read<T: DeserializeOwned>(bytes: &[u8]) -> T {
    tollgate_node::decode(bytes).expect("Raft's encoding matches raft_format.rs")
}
