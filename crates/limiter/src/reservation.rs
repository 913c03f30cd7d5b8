//! Receipts, reservations and settlements.

use serde::{Deserialize, Serialize};

use crate::{Algorithm, BucketId, Key, LimitId, PermitId, ShardTime};

/// Proof of what a decision took from one bucket.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Receipt {
    /// The bucket.
    pub bucket: BucketId,
    /// Units taken.
    pub units: u64,
    /// Where they were taken.
    pub spent: SpentAt,
    /// When they were taken.
    pub(crate) taken: ShardTime,
    /// The leadership that gave them. If it, or one after it, ended without a handover, they count as spent for good: a later one
    /// cannot tell them from what might have been spent unseen.
    pub(crate) leadership: u64,
    /// Generation of the limit: the number of changes of its algorithm.
    pub(crate) generation: u32,
}

impl Receipt {
    /// Proof that nothing was taken, of a bucket that no limit has: limits are numbered from 0.
    pub fn of_nothing(key: Key) -> Self {
        Self::without_units(BucketId::new(LimitId(u64::MAX >> 1), key), SpentAt::Nothing)
    }

    /// Gives back the permit of a bucket that was asked for by this name, if it is out.
    pub fn of_claim(bucket: BucketId, claim: u128) -> Self {
        Self::without_units(bucket, SpentAt::Claim(claim))
    }

    fn without_units(bucket: BucketId, spent: SpentAt) -> Self {
        Self { bucket, units: 0, spent, taken: ShardTime::MIN, leadership: 0, generation: 0 }
    }

    /// Time in which the units may be used, in nanoseconds from when they were taken, where they are wanted for `usable_ns`.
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

    /// True if it gives back a permit, which outlives the leadership that gave it.
    pub fn is_of_permit(&self) -> bool {
        matches!(self.spent, SpentAt::Permit(_) | SpentAt::Claim(_))
    }
}

/// Where units were taken.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum SpentAt {
    /// An interval of the virtual time axis, that ended here.
    Interval {
        /// Its end on the axis of the limit's pace, in fractions of a nanosecond, if nothing had ever been given back to the bucket. What
        /// was given back adds up, so this may lie beyond all time.
        end: i128,
    },
    /// A slice of a window, that begins here.
    Slice {
        /// Its start.
        start: ShardTime,
        /// The latest instant at which the units may be used.
        last_use: ShardTime,
    },
    /// A permit.
    Permit(PermitId),
    /// Nothing was taken (a peek).
    Nothing,
    /// Perhaps a permit, of which the requester knows only its own name for it.
    Claim(u128),
}

/// Why a settlement was not done.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum SettleError {
    /// It was done before, perhaps by the same request.
    #[error("the reservation is settled already")]
    AlreadySettled(SettlementRecord),
    /// It is done and not committed yet, perhaps by the same request.
    #[error("the reservation is being settled")]
    UnderWay(SettlementRecord),
    /// It came after the reservation's end.
    #[error("the reservation has expired")]
    Expired,
}

/// Identifies the settlement of one bucket's part of a reservation: done once, whoever asks again.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct SettlementId(Key);

impl SettlementId {
    /// The settlement of `bucket`'s part of the reservation with this number.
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
    /// Units that came back, to the nearest whole one. What has refilled since, has expired or was lost with a leader does not.
    pub returned: u64,
    /// Units that were charged beyond what was reserved.
    pub charged: u64,
}

/// One bucket's part of a settlement.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Settlement {
    /// Which one.
    pub id: SettlementId,
    /// Receipt of the reservation.
    pub receipt: Receipt,
    /// Real cost.
    pub actual: u64,
    /// Expiry of the reservation; `None` if the shard could not be asked for its clock.
    pub expires: Option<ShardTime>,
    /// The request that settles. Asked again, because an answer was lost, it is the same, and gets the same answer.
    pub request: u128,
    /// Another part of the reservation has decided that this request settles it: this part follows, also after its end.
    pub follows: bool,
    /// The most units that it may charge beyond what was reserved. More is not refused here, and not charged.
    pub max_debt: u64,
    /// Algorithm of the limit, if it is inline and the shard may not know it yet.
    pub inline: Option<Algorithm>,
}

/// A settlement that was done, as a shard remembers it.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct SettlementRecord {
    /// The request that did it.
    pub request: u128,
    /// The actual cost that the settlement named.
    pub actual: u64,
    /// Units returned and charged.
    pub settled: Settled,
    /// Expiry of the record.
    pub(crate) until: ShardTime,
}

/// Time for which a settlement is remembered after the reservation's end, in nanoseconds: longer than a request is repeated, and than the clocks
/// of two shards are apart, of which one decides and the other follows.
const REMEMBERED_NS: i64 = 600_000_000_000;

/// For how long a settlement is remembered of which the reservation's end is not known, in nanoseconds: a day, the longest that a client
/// may ask for.
const REMEMBERED_WITHOUT_END_NS: i64 = 86_400_000_000_000;

impl SettlementRecord {
    /// The record of a request that has reset a bucket.
    pub(crate) fn of_reset(request: u128, now: ShardTime) -> Self {
        Self { request, until: now.plus(REMEMBERED_NS), ..Self::default() }
    }
}

impl Settlement {
    /// True if it comes after the reservation's end.
    pub(crate) fn is_late(&self, now: ShardTime) -> bool {
        !self.follows && self.expires.is_some_and(|expires| expires <= now)
    }

    /// The record of the settlement once it is done.
    pub(crate) fn record(&self, settled: Settled, now: ShardTime) -> SettlementRecord {
        let end = self.expires.unwrap_or_else(|| now.plus(REMEMBERED_WITHOUT_END_NS));
        let until = end.max(now).plus(REMEMBERED_NS);
        debug_assert!(until >= now, "a settlement is remembered for a while");
        SettlementRecord { request: self.request, actual: self.actual, settled, until }
    }
}
