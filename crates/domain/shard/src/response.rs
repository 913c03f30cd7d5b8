//! The responses of a shard's leader, used both locally and between nodes.

use serde::{Deserialize, Serialize};
use tollgate_counters::Reply;
use tollgate_limiter::{BucketStatus, Receipt, Refusal, SettleError, Settled, SettlementRecord, ShardTime};

use crate::holds::HoldId;
use crate::request::ShardRequest;

/// The response to a [`ShardRequest`].
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum ShardResponse {
    /// The decision on a request for units.
    Acquired(BucketResult),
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
    AcquiredAll(Vec<BucketResult>),
    /// The reply to each call of a step on counters, once an entry that was proposed after the step has committed.
    Counted(Result<Vec<Reply>, CountFailure>),
}

impl ShardResponse {
    /// Returns the decisions in the response, whose units must be refunded if it is not delivered.
    pub fn results(&self) -> &[BucketResult] {
        match self {
            Self::Acquired(result) => std::slice::from_ref(result),
            Self::AcquiredAll(results) => results,
            Self::Confirmed(_) | Self::Settled(_) | Self::Done(_) | Self::Credited { .. } | Self::Counted(_) => &[],
        }
    }
}

/// Conversion of a response to its content; it fails for a response to another kind of request.
macro_rules! response {
    ($variant:ident, $content:ty) => {
        impl From<$content> for ShardResponse {
            fn from(content: $content) -> Self {
                Self::$variant(content)
            }
        }

        impl TryFrom<ShardResponse> for $content {
            type Error = ShardResponse;

            fn try_from(response: ShardResponse) -> Result<Self, ShardResponse> {
                if let ShardResponse::$variant(content) = response { Ok(content) } else { Err(response) }
            }
        }
    };
}

response!(Acquired, BucketResult);
response!(AcquiredAll, Vec<BucketResult>);
response!(Confirmed, bool);
response!(Settled, Result<Settled, SettleFailure>);
response!(Done, Result<(), Unavailable>);
response!(Counted, Result<Vec<Reply>, CountFailure>);

impl From<CountFailure> for ShardResponse {
    fn from(failure: CountFailure) -> Self {
        Self::Counted(Err(failure))
    }
}

/// Decision on an [`Acquire`](crate::Acquire).
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct BucketResult {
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
    /// The bucket's status before the hold, which a release restores; `None` if unknown.
    pub before: Option<BucketStatus>,
}

impl BucketResult {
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
        Some(self.held.map_or(ShardRequest::Refund(receipt), |held| ShardRequest::Release(held.id)))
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

/// The outcome of an [`Acquire`](crate::Acquire).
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

/// Why a step on counters has no replies.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum CountFailure {
    /// No leader has run the step, so it can be sent again.
    #[error("no shard leader has run the step")]
    Unavailable,
    /// The step may have run, and may still commit. It can be sent again only if it changes nothing.
    #[error("the step may have been applied")]
    Unknown,
    /// The step has changed nothing, because its new counters do not fit in the memory cap or their tenant's share.
    #[error("no capacity for a new counter under max_buckets or max_memory")]
    NoRoom,
}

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
