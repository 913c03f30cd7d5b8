//! The requests to a shard's leader, used both locally and between nodes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tollgate_counters::CounterStep;
use tollgate_limiter::{
    AcquireInput, AcquireOrigin, Algorithm, BucketId, Consistency, Correction, Credit, Entitlement, Receipt, Settlement,
};

use crate::holds::HoldId;
use crate::requester::Requester;
use crate::response::{BucketResult, CountFailure, Outcome, ShardResponse, Unavailable};
use crate::seniority::Seniority;

/// A request to the leader of a shard.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum ShardRequest {
    /// Acquire units from a bucket: [`ShardResponse::Acquired`]. A request with a seniority that has to queue goes ahead
    /// of later ones.
    Acquire(Acquire, AcquireOrigin, Option<Seniority>),
    /// Cancel the requester's waiting acquire. It has no response.
    Departed(BucketId, Requester),
    /// A keepalive for the sender's waiting request with the same number. If that request is not waiting here, because
    /// it or its response was lost, the leader responds to it with `Unavailable`.
    StillWaits(BucketId),
    /// Refund the units just acquired for a request that was cancelled or denied by another limit. It has no response.
    Refund(Receipt),
    /// Refund a hold. It has no response.
    Release(HoldId),
    /// Spend the units of a hold. [`ShardResponse::Confirmed`] says whether it was still open.
    Confirm(HoldId),
    /// Settle one bucket's part of a reservation: [`ShardResponse::Settled`].
    Settle(Settlement),
    /// Release the permit just acquired for a request that another limit denied, and end its hold:
    /// [`ShardResponse::Done`]. Unlike other units, a permit outlives the leadership, so the sender retries until a
    /// leader commits the release.
    Return(Receipt, Option<HoldId>),
    /// Refill a bucket completely, once per request id: [`ShardResponse::Done`].
    Reset(BucketId, u128),
    /// Extend a permit to this many nanoseconds from now: [`ShardResponse::Settled`].
    Renew(Receipt, i64),
    /// Refund units without a receipt: [`ShardResponse::Credited`], or an undecided [`ShardResponse::Acquired`] on
    /// failure. It may be retried only after [`Outcome::Unavailable`](crate::Outcome::Unavailable).
    Credit(Credit),
    /// Decide like [`ShardRequest::Acquire`], but take nothing, for a request that another limit has denied. It must
    /// not name a hold or a maximum wait.
    Check(Acquire, AcquireOrigin),
    /// Acquire from all of these buckets or none: [`ShardResponse::AcquiredAll`]. They must not name a hold or a maximum
    /// wait.
    AcquireAll(Vec<RequestPart>),
    /// Change a bucket's usage or quota, once per request id: [`ShardResponse::Settled`].
    Correct(BucketId, u128, Correction, Entitlement),
    /// Run commands and scripts on counters: [`ShardResponse::Counted`].
    Count(Arc<CounterStep>),
}

/// One bucket of a [`ShardRequest::AcquireAll`].
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct RequestPart {
    /// The request for its units.
    pub acquire: Acquire,
    /// Its base key and tenant.
    pub origin: AcquireOrigin,
    /// True if its denial does not deny the request.
    pub is_shadow: bool,
}

impl ShardRequest {
    /// Returns the response for a request that no leader processed, using `result` for an acquire or a credit. Returns
    /// `None` if the request has no response.
    pub fn unprocessed(&self, result: BucketResult) -> Option<ShardResponse> {
        match self {
            Self::Acquire(..) | Self::Check(..) | Self::StillWaits(_) | Self::Credit(_) => {
                Some(ShardResponse::Acquired(result))
            }
            Self::AcquireAll(parts) => Some(vec![result; parts.len()].into()),
            Self::Departed(..) | Self::Refund(_) | Self::Release(_) => None,
            Self::Confirm(_) => Some(ShardResponse::Confirmed(false)),
            Self::Renew(..) | Self::Settle(_) | Self::Correct(..) => {
                Some(ShardResponse::Settled(Err(Unavailable.into())))
            }
            Self::Return(..) | Self::Reset(..) => Some(ShardResponse::Done(Err(Unavailable))),
            Self::Count(_) if matches!(result.outcome, Outcome::Unknown | Outcome::Overdue) => {
                Some(CountFailure::Unknown.into())
            }
            Self::Count(_) => Some(CountFailure::Unavailable.into()),
        }
    }
}

/// A request for units of one bucket.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Acquire {
    /// The bucket.
    pub bucket: BucketId,
    /// Requested units. A cost of 0 only reads the bucket's status.
    pub cost: u64,
    /// Guarantee of the limit across crashes.
    pub consistency: Consistency,
    /// Maximum time in the queue, in nanoseconds.
    pub max_wait_ns: i64,
    /// The limits version that the request was matched against. A shard with stale limits delays the decision.
    pub version: u64,
    /// The request also matches other limits, so its units may be refunded shortly.
    pub is_part: bool,
    /// The id under which to hold the units until confirmation; `None` spends them immediately.
    pub hold: Option<HoldId>,
    /// Maximum wait for open holds that a denial depends on, in nanoseconds. It is 0 if the request holds units of
    /// other buckets and must not wait. Such a request gets
    /// [`Outcome::Contended`](crate::Outcome::Contended).
    pub hold_wait_ns: i64,
    /// Lifetime of the reservation, in nanoseconds, which also bounds its permits. `None` uses the limit's setting.
    pub ttl_ns: Option<i64>,
    /// Identifies the permit, so that it can be released if the response is lost; 0 if no permit is requested.
    pub claim: u128,
    /// Algorithm of the limit, if it is inline.
    pub inline: Option<Algorithm>,
    /// Maximum time within which the units may be used, in nanoseconds; 0 unless they are a slice.
    pub usable_ns: i64,
}

impl Acquire {
    /// The input of the leader, for a request that has not waited.
    pub(crate) fn input(&self) -> AcquireInput {
        let Self { bucket, cost, consistency, ttl_ns, claim, inline, usable_ns, .. } = *self;
        AcquireInput { bucket, cost, consistency, ahead: 0, ttl_ns, claim, inline, usable_ns }
    }
}

/// A request and the destination of its response.
#[derive(Debug)]
pub struct ShardCall<W> {
    /// The request.
    pub request: ShardRequest,
    /// `None` if the caller expects no response.
    pub waiter: Option<W>,
}

impl<W> ShardCall<W> {
    /// Returns the waiter and response for a request that no leader processed, using `result` for an acquire. Returns
    /// `None` if no response is expected.
    pub fn unprocessed(self, result: BucketResult) -> Option<(W, ShardResponse)> {
        Some((self.waiter?, self.request.unprocessed(result)?))
    }
}
