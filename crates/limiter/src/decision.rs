//! The question and the answer of one decision.

use serde::{Deserialize, Serialize};

use crate::{Algorithm, BucketId, BucketStatus, Consistency, PermitId, Receipt};

/// A request for units of one bucket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AcquireInput {
    /// The bucket.
    pub bucket: BucketId,
    /// Units asked for; 0 takes nothing and asks whether one unit would fit.
    pub cost: u64,
    /// Guarantee of the limit across crashes.
    pub consistency: Consistency,
    /// Units of others that wait for their turn at this bucket: while there are any, nobody passes them.
    pub ahead: u64,
    /// The permit that the last decision on this request told it to wait for.
    pub permit: Option<PermitId>,
    /// The longest that a permit may be out, in nanoseconds; `None` for as long as its limit says.
    pub ttl_ns: Option<i64>,
    /// The requester's own name for the permit, by which one that it never heard of can be given back; 0 for none.
    pub claim: u128,
    /// Algorithm of the limit, if it is inline.
    pub inline: Option<Algorithm>,
    /// Longest time from now on in which the units may be used, in nanoseconds: 0 unless a client is granted a slice. They refill from then on.
    pub usable_ns: i64,
}

/// Outcome of an [`AcquireInput`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Decision {
    /// The units are taken.
    Admitted(BucketStatus, Receipt),
    /// They do not fit now; nothing has changed.
    Denied(BucketStatus),
    /// The leader has no right to give them yet, or a change of the limit is being committed: [`Leader::proposal`](crate::Leader::proposal) asks for it, and the request is to
    /// be decided again when that is committed, with the permit that is named here.
    Wait(Option<PermitId>),
    /// It cannot be decided.
    Refused(Refusal),
}

/// Why an [`AcquireInput`] was not decided.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum Refusal {
    /// The cost is above what the bucket can ever hold.
    #[error("a cost above {capacity} never fits")]
    NeverFits {
        /// Capacity of the bucket.
        capacity: u64,
    },
    /// The node holds as many buckets as it may. Forgetting a spent one would refill it, so a new one is refused.
    #[error("the node holds as many buckets as max_buckets allows")]
    NoRoom,
    /// The shard knows no such limit (any more).
    #[error("the limit is gone")]
    UnknownLimit,
}

impl Decision {
    /// True if units were taken, or will be.
    pub(crate) fn spends(&self) -> bool {
        match self {
            Self::Admitted(_, receipt) => receipt.units > 0,
            Self::Wait(_) => true,
            Self::Denied(_) | Self::Refused(_) => false,
        }
    }
}
