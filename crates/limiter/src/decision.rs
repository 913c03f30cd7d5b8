//! The input and outcome of a rate limit decision.

use serde::{Deserialize, Serialize};

use crate::{Algorithm, BucketId, BucketStatus, Consistency, Receipt};

/// A request for units of one bucket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AcquireInput {
    /// The bucket.
    pub bucket: BucketId,
    /// Requested units. A cost of 0 takes nothing and checks whether one unit would fit.
    pub cost: u64,
    /// Guarantee of the limit across crashes.
    pub consistency: Consistency,
    /// Units of the requests queued ahead at this bucket. This request cannot overtake them.
    pub ahead: u64,
    /// Maximum lifetime of a permit, in nanoseconds; `None` for the limit's lifetime.
    pub ttl_ns: Option<i64>,
    /// An id that the caller chooses so that it can release the permit even if the response is lost; 0 for none.
    pub claim: u128,
    /// Algorithm of the limit, if it is inline.
    pub inline: Option<Algorithm>,
    /// Nanoseconds for which the units stay usable before they start to refill. It is 0 except for a client slice.
    pub usable_ns: i64,
}

/// Outcome of an [`AcquireInput`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Decision {
    /// The request was admitted and charged.
    Admitted(BucketStatus, Receipt),
    /// The bucket lacks capacity. Nothing was charged.
    Denied(BucketStatus),
    /// The bucket is about to change, or the next entry has no capacity for its usage. Nothing was charged. Commit the
    /// next [`Leader::proposal`](crate::Leader::proposal), then decide the request again.
    Wait,
    /// The request was rejected without a decision.
    Refused(Refusal),
}

/// Why an [`AcquireInput`] was not decided.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum Refusal {
    /// The cost exceeds the bucket's capacity.
    #[error("the cost exceeds the limit's capacity of {capacity}")]
    NeverFits {
        /// Capacity of the bucket.
        capacity: u64,
    },
    /// The node has reached its memory cap. Evicting a used bucket would refill it, so new buckets are rejected.
    #[error("no capacity for a new bucket under max_buckets or max_memory")]
    NoRoom,
    /// The limit does not exist in this shard.
    #[error("the limit does not exist")]
    UnknownLimit,
    /// The key of an inline [`Algorithm::counter`] holds a plain [`Counter`](crate::Counter).
    #[error("the key holds a plain counter")]
    WrongType,
}

impl Decision {
    /// True if units were taken, or will be.
    pub(crate) fn spends(&self) -> bool {
        match self {
            Self::Admitted(_, receipt) => receipt.units > 0,
            Self::Wait => true,
            Self::Denied(_) | Self::Refused(_) => false,
        }
    }
}

/// The result of [`Leader::charge`](crate::Leader::charge).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Charge {
    /// The decision.
    pub decision: Decision,
    /// True if the admission exceeds the committed grants. It must not be reported until the next
    /// [`Leader::proposal`](crate::Leader::proposal) has committed.
    pub awaits_commit: bool,
}

impl From<Decision> for Charge {
    /// Wraps a decision that can be reported immediately.
    fn from(decision: Decision) -> Self {
        Self { decision, awaits_commit: false }
    }
}
