//! Requests to the leader of a shard and its responses, here and as they travel between nodes.

use serde::{Deserialize, Serialize};

use crate::holds::HoldId;
use tollgate_limiter::{
    AcquireInput, AcquireOrigin, Algorithm, BucketId, BucketStatus, Consistency, Receipt, Refusal, SettleError,
    Settled, Settlement, SettlementRecord, ShardTime,
};

/// A request to the leader of a shard.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub enum ShardRequest {
    /// Take units of a bucket: [`ShardResponse::Acquired`].
    Acquire(Acquire),
    /// The requester of units of a bucket waits no longer. Not answered.
    Departed(BucketId, Requester),
    /// The sender's request of the same number still waits at a bucket. Answered as that request, that nobody leads the shard here, if it
    /// does not wait here, because it or its answer was lost.
    StillWaits(BucketId),
    /// Give back what was taken a moment ago for a request that another limit denied, or that nobody waits for. Not answered.
    GiveBack(Receipt),
    /// Refund an expiring hold or a held permit. It has no response.
    Release(HoldId),
    /// Spend the units of an expiring hold. [`ShardResponse::Confirmed`] says whether it was still open.
    Confirm(HoldId),
    /// Settle one bucket's part of a reservation: [`ShardResponse::Settled`].
    Settle(Settlement),
    /// Take back a permit that was given a moment ago for a request that another limit denied, and end its hold:
    /// [`ShardResponse::Done`]. Unlike other units it is not lost with its leadership, so this is asked until a leader has committed it.
    Return(Receipt, Option<HoldId>),
    /// Make a bucket whole, once for each request, which the number tells apart: [`ShardResponse::Done`].
    Reset(BucketId, u128),
    /// An [`ShardRequest::Acquire`] for an inline limit or a tenant. Version 0.2.0 cannot decode it.
    AcquireFrom(Acquire, AcquireOrigin),
    /// Extend a permit to this many nanoseconds from now: [`ShardResponse::Settled`]. Version 0.2.0 cannot decode it.
    Renew(Receipt, i64),
    /// An [`ShardRequest::AcquireFrom`] with a hold. The hold may be a lasting one while at most this many units of the bucket
    /// are held. This and the following requests need revision 3.
    AcquirePart(Acquire, AcquireOrigin, u64),
    /// End a hold that does not expire, and keep its units spent. It has no response.
    Keep(HoldId),
    /// End a hold that does not expire, and refund its units even if it has ended. It has no response, and must be sent only once.
    Cancel(HoldId, Receipt),
}

/// The response to a [`ShardRequest`].
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub enum ShardResponse {
    /// The decision on a request for units.
    Acquired(Answer),
    /// True if the units were still held that were to be spent for good.
    Confirmed(bool),
    /// The settlement, once it is committed.
    Settled(Result<Settled, SettleFailure>),
    /// A reset or the return of a permit, once it is committed.
    Done(Result<(), Unavailable>),
}

impl ShardRequest {
    /// The bucket from which units are asked for.
    pub fn acquired(&self) -> Option<BucketId> {
        match self {
            Self::Acquire(acquire) | Self::AcquireFrom(acquire, _) | Self::AcquirePart(acquire, ..) => {
                Some(acquire.bucket)
            }
            Self::Departed(..)
            | Self::StillWaits(_)
            | Self::GiveBack(_)
            | Self::Release(_)
            | Self::Confirm(_)
            | Self::Settle(_)
            | Self::Return(..)
            | Self::Renew(..)
            | Self::Keep(_)
            | Self::Cancel(..)
            | Self::Reset(..) => None,
        }
    }

    /// The response where no leader has processed the request, with the answer for one that asks for units; `None` for a request that is
    /// not answered.
    pub fn unprocessed(&self, answer: Answer) -> Option<ShardResponse> {
        match self {
            Self::Acquire(_) | Self::AcquirePart(..) | Self::AcquireFrom(..) | Self::StillWaits(_) => {
                Some(ShardResponse::Acquired(answer))
            }
            Self::Departed(..) | Self::GiveBack(_) | Self::Keep(_) | Self::Cancel(..) | Self::Release(_) => None,
            Self::Confirm(_) => Some(ShardResponse::Confirmed(false)),
            Self::Renew(..) | Self::Settle(_) => Some(ShardResponse::Settled(Err(Unavailable.into()))),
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
response!(Confirmed, bool);
response!(Settled, Result<Settled, SettleFailure>);
response!(Done, Result<(), Unavailable>);

/// A request for units of one bucket.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Acquire {
    /// The bucket.
    pub bucket: BucketId,
    /// Units; 0 looks without taking.
    pub cost: u64,
    /// Guarantee of the limit across crashes.
    pub consistency: Consistency,
    /// Longest time in the queue, in nanoseconds.
    pub patience_ns: i64,
    /// Version of the limits that the request was matched with. A shard that does not count by it yet does not decide.
    pub version: u64,
    /// The request meets other limits, too: what is taken may be given back in a moment.
    pub is_part: bool,
    /// Hold under which the units are taken until it is confirmed; `None` to spend them at once.
    pub hold: Option<HoldId>,
    /// Longest wait for the outcome of holds that a denial would rest on, in nanoseconds. 0 where it must not wait,
    /// because it holds units of other buckets itself: then it is answered with [`Outcome::Contended`].
    pub hold_wait_ns: i64,
    /// Lifetime of the reservation, in nanoseconds: no permit of it is out for longer. `None` for as long as the limit says.
    pub ttl_ns: Option<i64>,
    /// Names the permit, so that it can be given back if its answer is lost; 0 if it asks for none.
    pub claim: u128,
    /// Algorithm of the limit, if it is inline.
    pub inline: Option<Algorithm>,
    /// Longest time in which the units may be used, in nanoseconds; 0 unless they are a slice.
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
    /// Decided without the group.
    pub degraded: bool,
    /// The shard's time of the decision.
    pub at: ShardTime,
    /// Hold of the units that were taken; `None` where they are spent for good.
    pub held: Option<Held>,
}

/// A hold of the units that an answer gives.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Held {
    /// Identity of the hold.
    pub id: HoldId,
    /// Number of the node whose leader holds them. Only there the hold can be confirmed or released, even while that hands its shard over.
    pub holder: u64,
    /// Its units are refunded unless it is confirmed in time.
    pub expires: bool,
    /// Status of the bucket before, and again if the hold is released. `None` where that could not be told.
    pub before: Option<BucketStatus>,
}

impl Held {
    /// The request that refunds its units.
    pub fn release(&self, receipt: Receipt) -> ShardRequest {
        if self.expires || receipt.is_of_permit() {
            ShardRequest::Release(self.id)
        } else {
            ShardRequest::Cancel(self.id, receipt)
        }
    }
}

impl Answer {
    /// The shard has no leader here.
    pub const UNAVAILABLE: Self = Self::undecided(Outcome::Unavailable);

    /// No answer came in time.
    pub const UNKNOWN: Self = Self::undecided(Outcome::Unknown);

    /// Too much is under way already.
    pub const OVERLOADED: Self = Self::undecided(Outcome::Overloaded);

    /// Decided by the shard's group at this time, with nothing held.
    pub const fn decided(outcome: Outcome, at: ShardTime) -> Self {
        Self { outcome, degraded: false, at, held: None }
    }

    const fn undecided(outcome: Outcome) -> Self {
        Self { outcome, degraded: true, at: ShardTime::MIN, held: None }
    }

    /// True if the request was decided, so that nothing else may have been taken for it.
    pub fn is_decision(&self) -> bool {
        match self.outcome {
            Outcome::Admitted(..) | Outcome::Denied(_) | Outcome::Contended(_) | Outcome::Refused(_) => true,
            Outcome::Unavailable | Outcome::Unknown | Outcome::Overdue | Outcome::Overloaded => false,
        }
    }

    /// Request that gives back all that it gave; `None` where it gave nothing.
    pub fn undo(&self) -> Option<ShardRequest> {
        let receipt = self.receipt()?;
        Some(self.held.map_or(ShardRequest::GiveBack(receipt), |held| held.release(receipt)))
    }

    /// The proof of what it gave; `None` where it gave nothing.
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

    /// The same status, but no.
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
    /// With the proof of what was taken; `None` when nothing was, because the limit lets all pass that cannot be decided.
    Admitted(BucketStatus, Option<Receipt>),
    /// Final: it would not fit if everything came back that is only held.
    Denied(BucketStatus),
    /// It does not fit now, and might if what is held for other requests came back. Nothing was taken.
    Contended(BucketStatus),
    /// It cannot be decided.
    Refused(Refusal),
    /// The shard has no leader here, and nothing was taken: to be asked elsewhere.
    Unavailable,
    /// The node that leads the shard did not answer in time. It may have taken the units, so it is not asked again.
    Unknown,
    /// The shard's group committed no grant for it in time; nothing was taken.
    Overdue,
    /// Too much is under way already; nothing was taken.
    Overloaded,
}

/// The shard has no leader here that could answer, or loses it just now.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
#[error("the shard has no leader that could answer")]
pub struct Unavailable;

/// Why a settlement was not done.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum SettleFailure {
    /// It was done before, or comes too late.
    #[error(transparent)]
    Refused(#[from] SettleError),
    /// No leader could commit it.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// The answer to a request to settle, where a settlement was done: what it did, if this request did it.
pub(crate) fn settled_by(request: u128, record: SettlementRecord) -> Result<Settled, SettleFailure> {
    if record.request == request { Ok(record.settled) } else { Err(SettleError::AlreadySettled(record).into()) }
}

/// Identity of whoever waits for a response.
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

/// A request with the way back of its response.
#[derive(Debug)]
pub struct ShardCall<W> {
    /// The request.
    pub request: ShardRequest,
    /// `None` where nobody waits for a response.
    pub waiter: Option<W>,
}

impl<W> ShardCall<W> {
    /// The response where no leader has processed the request, with the answer for one that asks for units; `None` where nobody waits.
    pub fn unprocessed(self, answer: Answer) -> Option<(W, ShardResponse)> {
        Some((self.waiter?, self.request.unprocessed(answer)?))
    }
}
