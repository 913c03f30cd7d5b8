//! Receipts, reservations and settlements.

use serde::{Deserialize, Serialize};

use crate::{Algorithm, BucketId, Key, LimitId, PermitId, ShardTime};

/// Records the units that a decision took from one bucket, so that they can be refunded or settled.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Receipt {
    /// The bucket.
    pub bucket: BucketId,
    /// Units taken.
    pub units: u64,
    /// The interval, slice or permit that holds the units.
    pub spent: SpentAt,
    /// When the units were taken.
    pub(crate) taken: ShardTime,
    /// The leadership that issued the receipt. If it or a later one ends without a handover, the units become
    /// non-refundable, because a successor cannot distinguish them from unrecorded usage. The exception is a receipt
    /// with the bit [`Receipt::DURABLE`] in this number.
    pub(crate) leadership: u64,
    /// Generation of the limit: the number of changes of its algorithm.
    pub(crate) generation: u32,
}

impl Receipt {
    /// The bit of the leadership that marks a durable receipt.
    pub(crate) const DURABLE: u64 = 1 << 63;

    /// Returns whether a settlement refunds the units even after a leader crash.
    pub fn is_durable(&self) -> bool {
        self.leadership & Self::DURABLE != 0
    }

    /// The leadership that issued the receipt.
    pub(crate) fn issuer(&self) -> u64 {
        self.leadership & !Self::DURABLE
    }

    /// Creates an empty receipt. Its limit id is unused, because limits are numbered from 0.
    pub fn of_nothing(key: Key) -> Self {
        Self::without_units(BucketId::new(LimitId(u64::MAX >> 1), key), SpentAt::Nothing)
    }

    /// Creates a receipt that releases the permit requested with the id `claim`, if that permit is outstanding.
    pub fn of_claim(bucket: BucketId, claim: u128) -> Self {
        Self::without_units(bucket, SpentAt::Claim(claim))
    }

    fn without_units(bucket: BucketId, spent: SpentAt) -> Self {
        Self { bucket, units: 0, spent, taken: ShardTime::MIN, leadership: 0, generation: 0 }
    }

    /// Returns for how many nanoseconds the units stay usable after they were taken, at most the requested `usable_ns`.
    pub fn usable_ns(&self, usable_ns: i64) -> i64 {
        match self.spent {
            SpentAt::Slice { last_use, .. } => last_use.since(self.taken).min(usable_ns),
            SpentAt::Interval { .. } | SpentAt::Permit(_) | SpentAt::Nothing | SpentAt::Claim(_) => usable_ns,
        }
    }

    /// When the units were taken, on the clock of their shard.
    pub fn taken(&self) -> ShardTime {
        self.taken
    }

    /// Returns whether the receipt is for a permit. Permits outlive the leadership that issued them.
    pub fn is_of_permit(&self) -> bool {
        matches!(self.spent, SpentAt::Permit(_) | SpentAt::Claim(_))
    }
}

/// Where units were taken.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum SpentAt {
    /// An interval of the virtual time axis.
    Interval {
        /// The interval's end in fractions of a nanosecond, as if the bucket had never had a refund. Refunds
        /// accumulate, so this can exceed the clock's range.
        end: i128,
    },
    /// A slice of a window.
    Slice {
        /// The start of the slice.
        start: ShardTime,
        /// The latest instant at which the units may be used.
        last_use: ShardTime,
    },
    /// A permit.
    Permit(PermitId),
    /// Nothing was taken (a peek).
    Nothing,
    /// A permit that may have been issued, identified only by the id that the caller chose.
    Claim(u128),
}

/// Why a settlement was rejected.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum SettleError {
    /// The reservation is already settled, possibly by the same request.
    #[error("the reservation is already settled")]
    AlreadySettled(SettlementRecord),
    /// A settlement is applied but not yet committed, possibly from the same request.
    #[error("the reservation is being settled")]
    UnderWay(SettlementRecord),
    /// The reservation has expired.
    #[error("the reservation has expired")]
    Expired,
}

/// Identifies the settlement of one bucket's part of a reservation, so that retries apply it only once.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct SettlementId(Key);

impl SettlementId {
    /// Returns the id for `bucket`'s part of a reservation.
    pub fn new(reservation: u128, bucket: Key) -> Self {
        Self(Key::from_bits(reservation ^ bucket.bits()))
    }

    pub(crate) fn key(self) -> Key {
        self.0
    }
}

/// Outcome of a settlement at one bucket.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Settled {
    /// Units refunded, rounded to the nearest unit. Excludes units that have refilled, expired or were lost in a
    /// failover.
    pub returned: u64,
    /// Units charged beyond the reservation.
    pub charged: u64,
}

/// One bucket's part of a settlement.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Settlement {
    /// The id that deduplicates this settlement.
    pub id: SettlementId,
    /// Receipt of the reservation.
    pub receipt: Receipt,
    /// The actual cost.
    pub actual: u64,
    /// Expiry of the reservation; `None` if the shard's clock was unavailable.
    pub expires: Option<ShardTime>,
    /// The id of the settling request. A retry after a lost response has the same id and gets the same result.
    pub request: u128,
    /// True if another part of the reservation has accepted this request. This part then settles even after its expiry.
    pub follows: bool,
    /// Maximum units to charge beyond the reservation. Any excess is ignored, not rejected.
    pub max_debt: u64,
    /// Algorithm of the limit, if it is inline and the shard may not know it yet.
    pub inline: Option<Algorithm>,
}

/// A shard's record of a completed settlement.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct SettlementRecord {
    /// The id of the settling request.
    pub request: u128,
    /// The actual cost that the settlement reported.
    pub actual: u64,
    /// Units returned and charged.
    pub settled: Settled,
    /// Expiry of the record.
    pub(crate) until: ShardTime,
}

/// How long a settlement record outlives its reservation, in nanoseconds. It exceeds the retry period of a request, and
/// the clock skew between the deciding shard and a following one.
const RECORD_RETENTION_NS: i64 = 600_000_000_000;

/// The lifetime assumed for a reservation with an unknown expiry, in nanoseconds: a day, the maximum that a client can
/// request.
const ASSUMED_LIFETIME_NS: i64 = 86_400_000_000_000;

impl SettlementRecord {
    /// The record of a request that has reset or corrected a bucket.
    pub(crate) fn of_reset(request: u128, now: ShardTime) -> Self {
        Self { request, until: now.plus(RECORD_RETENTION_NS), ..Self::default() }
    }
}

impl Settlement {
    /// Returns whether the settlement must be rejected because the reservation has expired.
    pub(crate) fn is_expired(&self, now: ShardTime) -> bool {
        !self.follows && self.expires.is_some_and(|expires| expires <= now)
    }

    /// The record of the settlement once it is done.
    pub(crate) fn record(&self, settled: Settled, now: ShardTime) -> SettlementRecord {
        let end = self.expires.unwrap_or_else(|| now.plus(ASSUMED_LIFETIME_NS));
        let until = end.max(now).plus(RECORD_RETENTION_NS);
        debug_assert!(until >= now, "settlement record expires in the past");
        SettlementRecord { request: self.request, actual: self.actual, settled, until }
    }
}
