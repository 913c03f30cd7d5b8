//! The commands that carry their own key and limit, and the replies of the servers that they come from.

use tollgate_limiter::{Algorithm, BucketStatus, Expiry, LimitError, Pace, Quota};

use crate::replies::Replies;

pub(crate) const SECOND_NS: i64 = 1_000_000_000;
pub(crate) const MILLISECOND_NS: i64 = 1_000_000;

/// A parsed `CL.THROTTLE`, `THROTTLE` or `INCREX`.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) struct KeyedCall<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) shape: Shape,
    /// The units to charge. Zero reads the bucket, and a negative quantity is a refund.
    pub(crate) quantity: i64,
}

/// The limit in a command.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) struct Shape {
    pub(crate) dialect: Dialect,
    /// The most units that a key can use at one time; not negative.
    pub(crate) capacity: i64,
    /// Units per period; at least 1.
    pub(crate) rate: i64,
    pub(crate) period_ns: i64,
}

/// Selects the algorithm, the key space and the reply format.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Dialect {
    /// `CL.THROTTLE`.
    RedisCell,
    /// `THROTTLE`.
    Throttlecrab,
    /// `INCREX`.
    Counter(Expiry),
}

impl Dialect {
    /// The command's name.
    pub(crate) fn command(self) -> &'static str {
        match self {
            Self::RedisCell => "CL.THROTTLE",
            Self::Throttlecrab => "THROTTLE",
            Self::Counter(_) => "INCREX",
        }
    }
}

impl Shape {
    /// A capacity of 0 becomes 1, which is safe because such a bucket is never charged.
    pub(crate) fn algorithm(self) -> Result<Algorithm, LimitError> {
        let capacity = self.capacity.max(1).unsigned_abs();
        Ok(match self.dialect {
            Dialect::RedisCell | Dialect::Throttlecrab => {
                Algorithm::TokenBucket(Pace::new(self.rate.unsigned_abs(), self.period_ns, capacity)?)
            }
            Dialect::Counter(expiry) => Algorithm::counter(Quota::new(capacity, self.period_ns)?, expiry),
        })
    }
}

impl KeyedCall<'_> {
    /// The units to charge or refund. A quantity above the capacity only reads the bucket, for the denial's reply.
    pub(crate) fn cost(&self) -> u64 {
        if self.fits() { self.quantity.unsigned_abs() } else { 0 }
    }

    /// Returns whether this is an `INCREX`.
    pub(crate) fn is_window(&self) -> bool {
        matches!(self.shape.dialect, Dialect::Counter(_))
    }

    fn fits(&self) -> bool {
        self.quantity <= self.shape.capacity
    }

    /// Writes the reply, given the decision on [`KeyedCall::cost`].
    #[inline]
    pub(crate) fn reply(&self, is_admitted: bool, status: &BucketStatus, replies: &mut Replies) {
        // Unlike Tollgate, these servers allow a read of an exhausted bucket.
        let allowed = self.fits() && (is_admitted || self.quantity == 0);
        let (capacity, remaining) = (self.shape.capacity, status.remaining.cast_signed().min(self.shape.capacity));

        match self.shape.dialect {
            Dialect::RedisCell => {
                let retry_after = if allowed || !self.fits() { -1 } else { round_up(status.retry_after_ns, SECOND_NS) };
                let reset_after = round_up(status.reset_after_ns, SECOND_NS);
                replies.integers(&[(!allowed).into(), capacity, remaining, retry_after, reset_after]);
            }
            Dialect::Throttlecrab => {
                let [reset_after, retry_after] = self.throttlecrab_times_ns(status).map(|ns| ns.max(0) / SECOND_NS);
                replies.integers(&[
                    allowed.into(),
                    capacity,
                    remaining,
                    reset_after,
                    if allowed { 0 } else { retry_after },
                ]);
            }
            Dialect::Counter(_) => {
                let count = status.limit.saturating_sub(status.remaining).cast_signed();
                replies.integers(&[count, if allowed { self.quantity } else { 0 }]);
            }
        }
    }

    /// Returns throttlecrab's `reset_after`, which is the lifetime of its key, and its `retry_after`.
    fn throttlecrab_times_ns(&self, status: &BucketStatus) -> [i64; 2] {
        let Shape { capacity, rate, period_ns, .. } = self.shape;
        let after_full = |units: i64| status.reset_after_ns.saturating_add((period_ns / rate).saturating_mul(units));
        let retry_ns = if self.fits() { status.retry_after_ns } else { after_full(self.quantity - capacity) };
        [after_full(capacity - 2), retry_ns]
    }
}

/// Converts a wait to whole units, rounding up. An infinite wait is -1.
#[inline]
pub(crate) fn round_up(wait_ns: i64, unit_ns: i64) -> i64 {
    if wait_ns == BucketStatus::NEVER { -1 } else { wait_ns.max(0).saturating_add(unit_ns - 1) / unit_ns }
}
