//! The requests and responses of a shard's leader, used both locally and between nodes.

use serde::{Deserialize, Serialize};

use crate::holds::HoldId;
use tollgate_limiter::{
    AcquireInput, AcquireOrigin, Algorithm, BucketId, BucketStatus, Consistency, Correction, Credit, Receipt, Refusal,
    SettleError, Settled, Settlement, SettlementRecord, ShardTime,
};

/// A request to the leader of a shard.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum ShardRequest {
    /// Acquire units from a bucket: [`ShardResponse::Acquired`].
    Acquire(Acquire),
    /// Cancel the requester's waiting acquire. It has no response.
    Departed(BucketId, Requester),
    /// A heartbeat for the sender's waiting request with the same number. If that request is not waiting here, because
    /// it or its response was lost, the leader responds to it with `Unavailable`.
    StillWaits(BucketId),
    /// Refund the units just acquired for a request that was cancelled or denied by another limit. It has no response.
    GiveBack(Receipt),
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
    /// An [`ShardRequest::Acquire`] for an inline limit or a tenant. Commit `29a42c8` cannot decode it.
    AcquireFrom(Acquire, AcquireOrigin),
    /// Extend a permit to this many nanoseconds from now: [`ShardResponse::Settled`]. Commit `29a42c8` cannot decode it.
    Renew(Receipt, i64),
    /// From a node of commit `2aff97bf`: an [`ShardRequest::AcquireFrom`]. The number is unused.
    AcquirePart(Acquire, AcquireOrigin, u64),
    /// From a node of commit `2aff97bf`, about a hold of a leader of that commit. It has no effect and no response.
    Keep(HoldId),
    /// From a node of commit `2aff97bf`: a [`ShardRequest::GiveBack`].
    Cancel(HoldId, Receipt),
    /// Refund units without a receipt: [`ShardResponse::Credited`], or an undecided [`ShardResponse::Acquired`] on
    /// failure. It may be retried only after [`Outcome::Unavailable`]. It needs revision 8.
    Credit(Credit),
    /// Decide like [`ShardRequest::AcquireFrom`], but take nothing, for a request that another limit has denied. It must
    /// not name a hold or a maximum wait. It needs revision 11, or 13 for a concurrency limit.
    Check(Acquire, AcquireOrigin),
    /// Acquire from all of these buckets or none: [`ShardResponse::AcquiredAll`]. They must not name a hold or a maximum
    /// wait. It needs revision 13.
    AcquireAll(Vec<RequestPart>),
    /// Change a bucket's usage, once per request id: [`ShardResponse::Settled`]. It needs revision 15.
    Correct(BucketId, u128, Correction),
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

/// The response to a [`ShardRequest`].
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum ShardResponse {
    /// The decision on a request for units.
    Acquired(Answer),
    /// True if the hold was still open when the confirmation arrived.
    Confirmed(bool),
    /// The settlement, once it is committed.
    Settled(Result<Settled, SettleFailure>),
    /// A reset or the return of a permit, once it is committed.
    Done(Result<(), Unavailable>),
    /// A credit is applied in the leader's memory.
    Credited {
        /// The bucket's status after the credit.
        status: BucketStatus,
        /// True if other nodes may have cached a denial of the bucket. Its invalidation may still be in flight.
        has_stale_denials: bool,
    },
    /// The decision of each bucket. The list is empty if one of them has to wait: nothing was charged, and the buckets
    /// must be acquired separately.
    AcquiredAll(Vec<Answer>),
}

impl ShardResponse {
    /// Returns the decisions in the response, whose units must be refunded if it is not delivered.
    pub fn answers(&self) -> &[Answer] {
        match self {
            Self::Acquired(answer) => std::slice::from_ref(answer),
            Self::AcquiredAll(answers) => answers,
            Self::Confirmed(_) | Self::Settled(_) | Self::Done(_) | Self::Credited { .. } => &[],
        }
    }
}

impl ShardRequest {
    /// Returns the response for a request that no leader processed, using `answer` for an acquire or a credit. Returns
    /// `None` if the request has no response.
    pub fn unprocessed(&self, answer: Answer) -> Option<ShardResponse> {
        match self {
            Self::Acquire(_)
            | Self::AcquirePart(..)
            | Self::AcquireFrom(..)
            | Self::Check(..)
            | Self::StillWaits(_)
            | Self::Credit(_) => Some(ShardResponse::Acquired(answer)),
            Self::AcquireAll(parts) => Some(vec![answer; parts.len()].into()),
            Self::Departed(..) | Self::GiveBack(_) | Self::Keep(_) | Self::Cancel(..) | Self::Release(_) => None,
            Self::Confirm(_) => Some(ShardResponse::Confirmed(false)),
            Self::Renew(..) | Self::Settle(_) | Self::Correct(..) => {
                Some(ShardResponse::Settled(Err(Unavailable.into())))
            }
            Self::Return(..) | Self::Reset(..) => Some(ShardResponse::Done(Err(Unavailable))),
        }
    }
}

/// Conversion of a response to its content; it fails for a response to another kind of request.
macro_rules! response {
    ($variant:ident, $held:ty) => {
        impl From<$held> for ShardResponse {
            fn from(held: $held) -> Self {
                Self::$variant(held)
            }
        }

        impl TryFrom<ShardResponse> for $held {
            type Error = ShardResponse;

            fn try_from(response: ShardResponse) -> Result<Self, ShardResponse> {
                if let ShardResponse::$variant(held) = response { Ok(held) } else { Err(response) }
            }
        }
    };
}

response!(Acquired, Answer);
response!(AcquiredAll, Vec<Answer>);
response!(Confirmed, bool);
response!(Settled, Result<Settled, SettleFailure>);
response!(Done, Result<(), Unavailable>);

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
    pub patience_ns: i64,
    /// The limits version that the request was matched against. A shard with stale limits delays the decision.
    pub version: u64,
    /// The request also matches other limits, so its units may be refunded shortly.
    pub is_part: bool,
    /// The id under which to hold the units until confirmation; `None` spends them immediately.
    pub hold: Option<HoldId>,
    /// Maximum wait for open holds that a denial depends on, in nanoseconds. It is 0 if the request holds units of
    /// other buckets and must not wait. Such a request gets [`Outcome::Contended`].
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
        AcquireInput { bucket, cost, consistency, ahead: 0, permit: None, ttl_ns, claim, inline, usable_ns }
    }
}

/// Decision on an [`Acquire`].
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Answer {
    /// The decision.
    pub outcome: Outcome,
    /// True if the shard's Raft group did not make the decision.
    pub degraded: bool,
    /// The shard's time of the decision.
    pub at: ShardTime,
    /// The hold on the acquired units; `None` if they are spent outright.
    pub held: Option<Held>,
}

/// The hold on a response's units.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Held {
    /// Identity of the hold.
    pub id: HoldId,
    /// The node that holds the units. Only that node can confirm or release the hold, even during a handover.
    pub holder: u64,
    /// Always true: its units are refunded unless it is confirmed in time. Commit `2aff97bf` reads this field.
    pub expires: bool,
    /// The bucket's status before the hold, which a release restores; `None` if unknown.
    pub before: Option<BucketStatus>,
}

impl Answer {
    /// This node does not lead the shard.
    pub const UNAVAILABLE: Self = Self::undecided(Outcome::Unavailable);

    /// No response arrived in time.
    pub const UNKNOWN: Self = Self::undecided(Outcome::Unknown);

    /// The commit timed out.
    pub const OVERDUE: Self = Self::undecided(Outcome::Overdue);

    /// Too many requests are in flight.
    pub const OVERLOADED: Self = Self::undecided(Outcome::Overloaded);

    /// Creates a regular decision at shard time `at`, without a hold.
    pub const fn decided(outcome: Outcome, at: ShardTime) -> Self {
        Self { outcome, degraded: false, at, held: None }
    }

    const fn undecided(outcome: Outcome) -> Self {
        Self { outcome, degraded: true, at: ShardTime::MIN, held: None }
    }

    /// True if the request was decided, so it has acquired nothing beyond this response.
    pub fn is_decision(&self) -> bool {
        match self.outcome {
            Outcome::Admitted(..) | Outcome::Denied(_) | Outcome::Contended(_) | Outcome::Refused(_) => true,
            Outcome::Unavailable | Outcome::Unknown | Outcome::Overdue | Outcome::Overloaded => false,
        }
    }

    /// Returns the request that refunds the acquired units, if any.
    pub fn undo(&self) -> Option<ShardRequest> {
        let receipt = self.receipt()?;
        Some(self.held.map_or(ShardRequest::GiveBack(receipt), |held| ShardRequest::Release(held.id)))
    }

    /// Returns the receipt for the acquired units, if any.
    pub fn receipt(&self) -> Option<Receipt> {
        match self.outcome {
            Outcome::Admitted(_, receipt) => receipt.filter(|receipt| receipt.units > 0),
            Outcome::Denied(_)
            | Outcome::Contended(_)
            | Outcome::Refused(_)
            | Outcome::Unavailable
            | Outcome::Unknown
            | Outcome::Overdue
            | Outcome::Overloaded => None,
        }
    }

    /// Converts an admission into a denial with the same status.
    pub fn denied(self) -> Self {
        match self.outcome {
            Outcome::Admitted(status, _) => Self { outcome: Outcome::Denied(status), ..self },
            Outcome::Denied(_)
            | Outcome::Contended(_)
            | Outcome::Refused(_)
            | Outcome::Unavailable
            | Outcome::Unknown
            | Outcome::Overdue
            | Outcome::Overloaded => self,
        }
    }
}

/// The outcome of an [`Acquire`].
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub enum Outcome {
    /// Admitted, with a receipt. The receipt is `None` if `on_unavailable` admitted the request without charging the
    /// bucket.
    Admitted(BucketStatus, Option<Receipt>),
    /// A final denial.
    Denied(BucketStatus),
    /// The request does not fit now, but might if other requests' holds are refunded. Nothing was charged.
    Contended(BucketStatus),
    /// The limiter rejected the request as impossible to decide.
    Refused(Refusal),
    /// This node does not lead the shard, so the router can retry elsewhere. If the leadership ended during a commit,
    /// the units may count as spent, like any grant.
    Unavailable,
    /// The leader did not respond in time. It may have charged the units, so the request is not retried.
    Unknown,
    /// The shard did not commit in time. It has refunded any units, except those of a thread that decided itself.
    Overdue,
    /// Too many requests are in flight. Nothing was charged.
    Overloaded,
}

/// This node does not lead the shard, or is losing the leadership.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
#[error("no shard leader is available")]
pub struct Unavailable;

/// Why a settlement failed.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum SettleFailure {
    /// The reservation is already settled or has expired.
    #[error(transparent)]
    Refused(#[from] SettleError),
    /// No leader could commit it.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Returns the recorded result if `request` made the settlement, and `AlreadySettled` otherwise.
pub(crate) fn settled_by(request: u128, record: SettlementRecord) -> Result<Settled, SettleFailure> {
    if record.request == request { Ok(record.settled) } else { Err(SettleError::AlreadySettled(record).into()) }
}

/// Identifies the caller that waits for a response.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Requester {
    /// A task of the leader's node.
    Local,
    /// Another node.
    Remote {
        /// Identity of the process.
        incarnation: u64,
        /// Its number for the request.
        number: u64,
    },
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
    /// Returns the waiter and response for a request that no leader processed, using `answer` for an acquire. Returns
    /// `None` if no response is expected.
    pub fn unprocessed(self, answer: Answer) -> Option<(W, ShardResponse)> {
        Some((self.waiter?, self.request.unprocessed(answer)?))
    }
}
