//! The requests that nodes forward to the leaders of shards, and their responses.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tollgate_counters::Reply;
use tollgate_limiter::{
    AcquireOrigin as LiveOrigin, BucketId, BucketStatus, Correction, Credit, Entitlement, Key, Receipt, Settled,
    Settlement, ShardId, ShardTime, TenantId,
};
use tollgate_peers::messaging::wire::{
    ForwardedRequest as LiveForwardedRequest, ForwardedResponse as LiveForwardedResponse, PeerBatch as LivePeerBatch,
};
use tollgate_shard::{
    Acquire, BucketResult as LiveBucketResult, CountFailure, Held as LiveHeld, HoldId, Outcome,
    RequestPart as LiveRequestPart, Requester, Seniority, SettleFailure, ShardRequest, ShardResponse, Unavailable,
};

use super::counters::CounterStep;
use crate::frozen::Frozen;

#[derive(Deserialize, Serialize)]
pub(super) struct PeerBatch {
    incarnation: u64,
    sequence: u64,
    requests: Vec<ForwardedRequest>,
    responses: Vec<ForwardedResponse>,
}

frozen_struct!(PeerBatch => LivePeerBatch, same { incarnation, sequence } frozen { requests, responses });

#[derive(Deserialize, Serialize)]
struct ForwardedRequest {
    number: u64,
    shard: ShardId,
    request: Request,
}

frozen_struct!(ForwardedRequest => LiveForwardedRequest, same { number, shard } frozen { request });

#[derive(Deserialize, Serialize)]
struct ForwardedResponse {
    incarnation: u64,
    number: u64,
    response: Response,
}

frozen_struct!(ForwardedResponse => LiveForwardedResponse, same { incarnation, number } frozen { response });

#[derive(Deserialize, Serialize)]
enum Request {
    Acquire(Acquire),
    Departed(BucketId, Requester),
    StillWaits(BucketId),
    Refund(Receipt),
    Release(HoldId),
    Confirm(HoldId),
    Settle(Settlement),
    Return(Receipt, Option<HoldId>),
    Reset(BucketId, u128),
    AcquireFrom(Acquire, AcquireOrigin),
    Renew(Receipt, i64),
    AcquirePart(Acquire, AcquireOrigin, u64),
    Keep(HoldId),
    Cancel(HoldId, Receipt),
    Credit(Credit),
    Check(Acquire, AcquireOrigin),
    AcquireAll(Vec<RequestPart>),
    Correct(BucketId, u128, Correction),
    Queue(Acquire, AcquireOrigin, Seniority),
    Count(CounterStep),
}

frozen_enum! {
    Request => ShardRequest,
    same {
        Departed(bucket, requester), StillWaits(bucket), Refund(receipt), Release(hold), Confirm(hold),
        Settle(settlement), Return(receipt, hold), Reset(bucket, id), Renew(receipt, ttl_ns), Credit(credit),
    }
    up {
        Request::Acquire(acquire) => ShardRequest::Acquire(acquire, LiveOrigin::default(), None),
        Request::AcquireFrom(acquire, origin) => ShardRequest::Acquire(acquire, origin.up()?, None),
        Request::Queue(acquire, origin, seniority) => ShardRequest::Acquire(acquire, origin.up()?, Some(seniority)),
        Request::Check(acquire, origin) => ShardRequest::Check(acquire, origin.up()?),
        Request::AcquireAll(parts) => ShardRequest::AcquireAll(parts.up()?),
        Request::Correct(bucket, id, correction) => ShardRequest::Correct(bucket, id, correction, Entitlement::default()),
        Request::Count(step) => ShardRequest::Count(Arc::new(step.up()?)),
        Request::AcquirePart(..) | Request::Keep(_) | Request::Cancel(..) => return None,
    }
    down {
        ShardRequest::Acquire(acquire, origin, None) => Request::AcquireFrom(acquire, Frozen::down(origin)?),
        ShardRequest::Acquire(acquire, origin, Some(seniority)) => Request::Queue(acquire, Frozen::down(origin)?, seniority),
        ShardRequest::Check(acquire, origin) => Request::Check(acquire, Frozen::down(origin)?),
        ShardRequest::AcquireAll(parts) => Request::AcquireAll(Frozen::down(parts)?),
        ShardRequest::Correct(_, _, Correction::TopUp { .. }, _) => return None,
        ShardRequest::Correct(bucket, id, correction, _) => Request::Correct(bucket, id, correction),
        ShardRequest::Count(step) => Request::Count(Frozen::down(Arc::unwrap_or_clone(step))?),
    }
}

#[derive(Deserialize, Serialize)]
struct RequestPart {
    acquire: Acquire,
    origin: AcquireOrigin,
    is_shadow: bool,
}

frozen_struct!(RequestPart => LiveRequestPart, same { acquire, is_shadow } frozen { origin });

/// It has no terms, so the leader takes every inline limit for a throttle.
#[derive(Deserialize, Serialize)]
struct AcquireOrigin {
    base: Option<Key>,
    tenant: Option<TenantId>,
}

impl Frozen for AcquireOrigin {
    type Live = LiveOrigin;

    fn up(self) -> Option<LiveOrigin> {
        Some(LiveOrigin { base: self.base, tenant: self.tenant, ..LiveOrigin::default() })
    }

    fn down(LiveOrigin { base, tenant, .. }: LiveOrigin) -> Option<Self> {
        Some(Self { base, tenant })
    }
}

#[derive(Deserialize, Serialize)]
enum Response {
    Acquired(BucketResult),
    Confirmed(bool),
    Settled(Result<Settled, SettleFailure>),
    Done(Result<(), Unavailable>),
    Credited { status: BucketStatus, has_stale_denials: bool },
    AcquiredAll(Vec<BucketResult>),
    Counted(Result<Vec<Reply>, CountFailure>),
}

frozen_enum! {
    Response => ShardResponse,
    same { Confirmed(was_open), Settled(result), Done(result), Credited { status, has_stale_denials }, Counted(result) }
    up {
        Response::Acquired(result) => ShardResponse::Acquired(result.up()?),
        Response::AcquiredAll(results) => ShardResponse::AcquiredAll(results.up()?),
    }
    down {
        ShardResponse::Acquired(result) => Response::Acquired(Frozen::down(result)?),
        ShardResponse::AcquiredAll(results) => Response::AcquiredAll(Frozen::down(results)?),
    }
}

#[derive(Deserialize, Serialize)]
struct BucketResult {
    outcome: Outcome,
    degraded: bool,
    at: ShardTime,
    held: Option<Held>,
}

frozen_struct!(BucketResult => LiveBucketResult, same { outcome, degraded, at } frozen { held });

#[derive(Deserialize, Serialize)]
struct Held {
    id: HoldId,
    holder: u64,
    /// Always true.
    expires: bool,
    before: Option<BucketStatus>,
}

impl Frozen for Held {
    type Live = LiveHeld;

    fn up(self) -> Option<LiveHeld> {
        Some(LiveHeld { id: self.id, holder: self.holder, before: self.before })
    }

    fn down(LiveHeld { id, holder, before }: LiveHeld) -> Option<Self> {
        Some(Self { id, holder, expires: true, before })
    }
}
