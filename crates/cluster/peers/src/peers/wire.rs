//! Messages between nodes. Frames and calls are `tollgate_transport`'s; this is what is in them.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_alerts::sample::Sample;
use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{Applied, Change, LeaseRequest};
use tollgate_limiter::{BucketId, ShardId, ShardTime};
use tollgate_metadata::state::Change as ClusterChange;
use tollgate_raft::{NodeId, RaftCall};
use tollgate_shard::{ShardRequest, ShardResponse};

/// Counts the sets of messages that were added since version 0.2.0.
pub const REVISION: u32 = LASTING_HOLDS_REVISION;

/// The first revision that knows allowances and `max_loss`.
pub(crate) const ALLOWANCES_REVISION: u32 = 2;

/// The first revision that knows [`ShardRequest::AcquirePart`].
pub(crate) const LASTING_HOLDS_REVISION: u32 = 3;

/// Request of a node to another that is answered. Each says what answers it.
#[derive(Debug, Deserialize, Serialize)]
pub enum Request {
    /// To replicas hosted by the node: answered by `HostedGroups::answer`.
    Raft(RaftCall),
    /// From a node that forms a cluster: [`Pong`].
    Ping,
    /// From a node that joins: `Option<(NodeId, String)>`, who leads group 0 and where that is.
    Leader,
    /// From any node to the leader of group 0: it counts by this version of the limits. `Option<LeaseGrant>`; `None` when this is
    /// not the leader, or the version is not the latest.
    Lease { version: u64 },
    /// From any node to the leader of group 0: a change and its number. `Result<meta::Applied, ChangeFailure>`.
    Change(u128, ClusterChange),
    /// From a node that begins to lead a shard and has not seen its clock run: `Option<SeenTime>`, what its clock shows
    /// there; `None` from a node that does not keep the shard.
    ShardTime(ShardId),
    /// From the leader of group 0 to the leader of a shard: these are to keep it. `Result<(), MoveFailure>`, when they do.
    Move(ShardId, BTreeSet<NodeId>),
    /// From any node to the leader of a group of jobs: `Result<JobResponse, JobFailure>`.
    Jobs(ShardId, Box<JobRequest>),
    /// From a node on which a bucket was reset: forget that it denied. `()`.
    InvalidateDenial(BucketId),
    /// From each node to each other, twice a second: the other's [`CheckIn`]. A release without the extensions of the encoding answers `()`.
    CheckIn(CheckIn),
    /// From a founder without data whose cluster exists: `Option<bool>`, whether the sender votes in the metadata group.
    /// Version 0.2.0 responds with `()`.
    IsVoter,
    /// A [`Request::CheckIn`] with the sender's [`REVISION`]: `(CheckIn, u32)`, with the receiver's. Version 0.2.0 responds with `()`.
    CheckInAt(CheckIn, u32),
    /// `Vec<ShardId>`: the shards that the receiver still owes charges of its local fallback. Version 0.2.0 responds with `()`.
    OwedShards,
}

/// Report of a node to one peer: see [`crate::census`].
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct CheckIn {
    /// The generation of the sender's data, which is durable there.
    pub mine: Generation,
    /// The latest generation of the receiver's data that the sender has heard of.
    pub yours: Option<Generation>,
    /// The sender's wall clock, in Unix nanoseconds.
    pub wall_ns: i64,
    pub fill: Fill,
}

/// State of a node's budget of memory.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct Fill {
    /// It has reached a cap, and less than an eighth has come free since.
    pub is_full: bool,
    /// It remembers as many settlements as it may.
    pub is_full_of_settlements: bool,
}

/// A point in the history of a data directory.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Generation {
    /// Identity of the directory, which its copies share.
    pub instance: u128,
    /// Rises while the node talks with the peer.
    pub number: u64,
}

/// The answer to [`Request::Ping`].
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Pong {
    /// The node takes part in a cluster that exists already, which a newcomer must not found again.
    pub formed: bool,
}

/// Why the members of a shard were not changed.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum MoveFailure {
    /// The node keeps no replica of the shard.
    #[error("the node does not keep the shard")]
    NotKept,
    /// The node knows of a later placement, or of an earlier one.
    #[error("the node knows of another place for the shard")]
    OtherPlacement,
    /// The shard's group has not made the change, or not in time. Its leader logs why.
    #[error("the members of the shard's group were not changed")]
    NotChanged,
    /// The node is starting or stopping.
    #[error("the node is starting or stopping")]
    NotRunning,
}

/// Request to the leader of a group of jobs.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum JobRequest {
    /// A change: [`JobResponse::Applied`], when it is committed.
    Change(Change),
    /// A question: [`JobResponse::Found`].
    Query(Query),
    /// Messages for a worker: [`JobResponse::Applied`]. A request for none at all waits for the first to be ready, up to so many milliseconds.
    Lease(LeaseRequest, u64),
}

impl JobRequest {
    /// True if it may be sent again after this failure: nothing was done, or doing it twice does no harm.
    pub fn may_be_repeated(&self, failure: &JobFailure) -> bool {
        match failure {
            JobFailure::NotLed => true,
            JobFailure::Unknown(_) => !matches!(self, Self::Change(Change::AddWorkers(..))),
            JobFailure::Unreadable(_) => false,
        }
    }
}

/// Response to a [`JobRequest`].
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum JobResponse {
    /// Result of a change.
    Applied(Applied),
    /// Answer to a question.
    Found(Found),
}

/// Why the leader of a group of jobs did not answer.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum JobFailure {
    /// Another node leads the group, or none. Nothing was done.
    #[error("no node is known to lead this group of jobs")]
    NotLed,
    /// The leadership ended, or no answer came: a change may have been made, or may not.
    #[error("it is not known whether the change was made: {0}")]
    Unknown(String),
    /// The disk of the leader failed.
    #[error("the state of the jobs cannot be read: {0}")]
    Unreadable(String),
}

/// The right to count by the limits that a node has, for a while: see `lease`.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct LeaseGrant {
    /// Lifetime from when it was asked for, in nanoseconds.
    pub lasts_ns: i64,
}

/// A part above the cluster that talks to the same part of other nodes.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum PeerPart {
    /// Batches of items for upstreams.
    Lanes,
    /// Calls to AI providers.
    Llm,
}

impl PeerPart {
    /// Number of parts.
    pub const COUNT: usize = 2;
}

/// Notice of a node to another that is not answered.
#[derive(Debug, Deserialize, Serialize)]
pub enum Notice {
    Batch(PeerBatch),
    Status {
        status: Status,
        /// Of each group that the node leads, whether or not requests are answered there.
        quorums: Vec<QuorumAge>,
        /// Of each shard that the node leads.
        invalidations: Vec<Invalidations>,
    },
    /// From the leader of a shard: something came back to a bucket that it had denied. The shard's invalidations are numbered, so that one
    /// that is lost is noticed.
    InvalidateDenial {
        shard: ShardId,
        number: u64,
        bucket: BucketId,
    },
    /// From a part above the cluster to the same part of another node. Numbered, so that one that the network repeats is told apart.
    Service {
        part: PeerPart,
        incarnation: u64,
        sequence: u64,
        message: Bytes,
    },
    /// From any node to the leader of group 0: what it measured within a second, and how long ago that was.
    Sample {
        age_ms: u64,
        sample: Box<Sample>,
    },
}

/// Requests for buckets that the other node leads, and answers to requests of its own: all that waits for it.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct PeerBatch {
    /// The incarnation of the sending node: numbers begin anew with each.
    pub incarnation: u64,
    /// Counts the batches to this node, so that one that the network repeats is told apart.
    pub sequence: u64,
    pub asks: Vec<RemoteAsk>,
    pub answers: Vec<RemoteAnswer>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct RemoteAsk {
    /// The asking run's number for it.
    pub number: u64,
    pub shard: ShardId,
    pub request: ShardRequest,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct RemoteAnswer {
    /// The incarnation that asked.
    pub incarnation: u64,
    /// Its number.
    pub number: u64,
    pub response: ShardResponse,
}

/// State of a node. Told to all others several times a second, and at once when what it leads has changed.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Status {
    /// Shards that are led and answered there.
    pub leads: Vec<LeadershipInfo>,
    /// It stops, or was told to lead nothing, or its disk is full.
    pub draining: bool,
    /// Nodes that it has heard of lately. One that is not among them may be sending into a connection that only seems open.
    pub reachable: BTreeSet<NodeId>,
}

/// Number of denial invalidations sent by the leader of a shard.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Invalidations {
    pub shard: ShardId,
    /// Of the leadership.
    pub term: u64,
    /// Since the node started.
    pub sent: u64,
}

/// For how long the leader of a group has heard of no quorum of it.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct QuorumAge {
    pub group: u32,
    /// In milliseconds of the leader's running time.
    pub age_ms: u64,
}

impl QuorumAge {
    /// Greatest age of the last word of a quorum at which the leader of group 0 gives leases, in milliseconds: less than a lease.
    const LEADS_MS: u64 = 1_000;

    /// True if it is of group 0, and of a leader that has a quorum.
    pub fn leads_meta(&self) -> bool {
        self.group == 0 && self.age_ms < Self::LEADS_MS
    }
}

/// A shard that is led.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct LeadershipInfo {
    pub shard: ShardId,
    /// Of its leadership: a later one wins.
    pub term: u64,
    /// Replicas of the shard: voters, and nodes that are on their way to be.
    pub members: Vec<NodeId>,
    /// Every one of them knows that these are all.
    pub settled: bool,
    /// Its buckets count as spent what the leader before may have spent, so that a limit is better changed later.
    pub recovering: bool,
}

/// Knowledge of a replica about its shard's clock.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct SeenTime {
    /// The last stamp that is applied there; `None` before the first.
    pub stamped: Option<ShardTime>,
    /// Time of the shard's clock, if it was seen running there since then.
    pub now: Option<ShardTime>,
}
