//! The requests between nodes, and the responses whose layout has changed.

use std::collections::BTreeSet;
use std::convert::identity;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_alerts::Delivery;
use tollgate_jobs::LeaseRequest;
use tollgate_jobs::query::{Found, Query};
use tollgate_kv::Extended;
use tollgate_limiter::{BucketId, Key, LimitName, ShardId};
use tollgate_metadata::change::ChangeFailure as LiveChangeFailure;
use tollgate_metadata::condition::Unchanged as LiveUnchanged;
use tollgate_metadata::{GroupNumber, NodeId};
use tollgate_peers::messaging::dialect::TranslateResponse;
use tollgate_peers::messaging::wire::{
    CheckIn, ExportRequest, JobFailure as LiveJobFailure, JobRequest as LiveJobRequest, JobResponse as LiveJobResponse,
    Request as LiveRequest, ShardImport, WatchStep,
};
use tollgate_peers::remainder::RemainderQuery;
use tollgate_raft::RaftCall;
use tollgate_raft::codec::encode;

use super::alerts::{AlertOptions, Attempt};
use crate::frozen::{self, Frozen};
use crate::version_20::{Applied, Change, Limit};

#[derive(Deserialize, Serialize)]
pub(super) enum Request {
    Raft(RaftCall),
    Ping,
    Leader,
    Lease {
        version: u64,
    },
    Change(u128, Box<Change>),
    ShardTime(ShardId),
    Move(GroupNumber, BTreeSet<NodeId>),
    Jobs(ShardId, Box<JobRequest>),
    InvalidateDenial(BucketId),
    CheckIn(CheckIn),
    IsVoter,
    CheckInAt(CheckIn, u32),
    OwedShards,
    BudgetHolds,
    /// Asks for the versions of a third node. Without a response, 0.4.0 waits for that node's own report.
    Revisions,
    IsMember,
    AlertOptions,
    Notify(Box<Delivery>),
    ChangeIf(u128, Box<Change>, Box<Unchanged>),
    FixedSettings,
    ClusterName,
    Import(Box<ShardImport>),
    Revision,
    Export(ExportRequest),
    WatchBudget(Key, u128, WatchStep),
    /// A change that even a restored cluster accepts from a joining node.
    Register(u128, Box<Change>),
    Remainder(RemainderQuery),
    ProbeDisk,
}

frozen_enum! {
    Request => LiveRequest,
    same {
        Raft(call), Ping, Leader, Lease { version }, ShardTime(shard), Move(group, replicas), InvalidateDenial(bucket),
        IsVoter, OwedShards, BudgetHolds, IsMember, AlertOptions, Notify(delivery), FixedSettings, ClusterName,
        Import(import), Export(request), WatchBudget(key, id, step), Remainder(query), ProbeDisk,
    }
    up {
        Request::Change(id, change) | Request::Register(id, change) => LiveRequest::Change(id, change.up()?, None),
        Request::ChangeIf(id, change, condition) => LiveRequest::Change(id, change.up()?, Some(condition.up()?)),
        Request::Jobs(group, request) => LiveRequest::Jobs(group, request.up()?),
        Request::CheckInAt(check_in, version) => LiveRequest::CheckIn(check_in, version),
        Request::Revision => LiveRequest::Version,
        Request::CheckIn(_) | Request::Revisions => return None,
    }
    down {
        LiveRequest::Change(id, change, None) => Request::Register(id, Frozen::down(change)?),
        LiveRequest::Change(id, change, Some(condition)) => {
            Request::ChangeIf(id, Frozen::down(change)?, Frozen::down(condition)?)
        }
        LiveRequest::Jobs(group, request) => Request::Jobs(group, Frozen::down(request)?),
        LiveRequest::CheckIn(check_in, version) => Request::CheckInAt(check_in, version),
        LiveRequest::Version => Request::Revision,
    }
}

impl Request {
    /// Returns the translations of the response: into the live layout, and out of it.
    pub(super) fn response_translations(&self) -> (TranslateResponse, TranslateResponse) {
        match self {
            Self::Change(..) | Self::ChangeIf(..) | Self::Register(..) => {
                translations::<Result<Applied, ChangeFailure>>()
            }
            Self::Jobs(..) => translations::<Result<JobResponse, JobFailure>>(),
            Self::AlertOptions => translations::<Option<AlertOptions>>(),
            Self::Notify(_) => translations::<Option<Attempt>>(),
            _ => (identity, identity),
        }
    }
}

/// A response without a counterpart becomes `()`, which the caller cannot decode.
fn translations<T: Frozen>() -> (TranslateResponse, TranslateResponse) {
    fn or_unit(translated: Option<Vec<u8>>) -> Bytes {
        translated.unwrap_or_else(|| encode(&())).into()
    }
    (|frozen| or_unit(frozen::up::<T>(&frozen).ok().flatten()), |live| or_unit(frozen::down::<T>(&live)))
}

#[derive(Deserialize, Serialize)]
pub(super) struct Unchanged {
    name: LimitName,
    limit: Option<Limit>,
}

frozen_struct!(Unchanged => LiveUnchanged, same { name } frozen { limit });

#[derive(Deserialize, Serialize)]
enum ChangeFailure {
    NotLeader,
    NoLeader,
    NoAnswer,
    NotRunning,
    TooManyWaiting,
    NotEverywhere,
    GroupStopped,
    OlderPeer,
    OlderLlmPeer,
    OlderSizingPeer,
    OlderRegionPeer,
    OlderRemovalPeer,
    OlderSharingPeer(NodeId),
    /// "This operation requires every node to run a version that supports it."
    OlderRecoveryPeer,
}

frozen_enum! {
    ChangeFailure => LiveChangeFailure,
    same { NotLeader, NoLeader, NoAnswer, NotRunning, TooManyWaiting, NotEverywhere, GroupStopped }
    up {
        ChangeFailure::OlderRecoveryPeer => LiveChangeFailure::NodeTooOld,
        _ => return None,
    }
    down {
        LiveChangeFailure::UpgradePending | LiveChangeFailure::NodeTooOld => ChangeFailure::OlderRecoveryPeer,
    }
}

#[derive(Deserialize, Serialize)]
pub(super) enum JobRequest {
    Change(tollgate_jobs::Change),
    Query(Query),
    Lease(LeaseRequest, u64),
    ExtendedQuery(Query),
}

frozen_enum! {
    JobRequest => LiveJobRequest,
    same { Change(change), Lease(request, wait_ms) }
    up {
        JobRequest::Query(query) | JobRequest::ExtendedQuery(query) => LiveJobRequest::Query(query),
    }
    down {
        LiveJobRequest::Query(query) => JobRequest::ExtendedQuery(query),
    }
}

#[derive(Deserialize, Serialize)]
enum JobResponse {
    Applied(tollgate_jobs::Applied),
    Found(Box<Found>),
    /// `is_in_use` reports that every member can apply extension 4.
    ExtendedFound {
        found: Box<Extended<Found>>,
        is_in_use: bool,
    },
}

frozen_enum! {
    JobResponse => LiveJobResponse,
    same { Applied(applied) }
    up {
        JobResponse::ExtendedFound { found, .. } => LiveJobResponse::Found(found),
        JobResponse::Found(_) => return None,
    }
    down {
        LiveJobResponse::Found(found) => JobResponse::ExtendedFound { found, is_in_use: true },
    }
}

#[derive(Deserialize, Serialize)]
enum JobFailure {
    NotLed,
    Unknown(String),
    Unreadable(String),
}

frozen_enum! {
    JobFailure => LiveJobFailure,
    same { NotLed, Unknown(reason), Unreadable(reason) }
    up {}
    down {}
}
