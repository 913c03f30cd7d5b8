//! The operations of the HTTP API on a count of hits. Their conditions would take a script in Redis.

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Counter, CounterValue, Number};

use crate::{Reply, Slot, StepClock};

/// The largest magnitude of a count: the largest integer that every JSON parser reads exactly.
const MAX_COUNT: i64 = (1 << 53) - 1;

/// The longest lifetime that a backoff reaches: fifty years, the most that a request can set.
const MAX_BACKOFF_MS: u64 = 50 * 365 * 86_400_000;

/// An operation on the first key of its step. A `ttl_ms` of `None` means that the counter never expires.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Tally {
    /// Adds to the count, and creates the counter if it is absent.
    Add {
        /// The hits to add, or to subtract if it is negative. The count saturates, and can fall below 0.
        amount: i64,
        /// The lifetime of a new counter.
        ttl_ms: Option<u64>,
        /// The highest count that the caller admits. A counter without an expiry that is within it gets `ttl_ms`. One
        /// that is above it is a permanent block, and stays.
        limit: Option<u64>,
        /// What a count above `limit` does to the lifetime.
        excess: Excess,
    },
    /// Subtracts from the count, down to 0. It creates no counter, which would give the next window extra hits.
    Refund(u64),
    /// Replaces the count and its lifetime.
    Set {
        /// The new count.
        count: i64,
        /// The new lifetime.
        ttl_ms: Option<u64>,
    },
    /// Reads the counter.
    Get,
    /// Removes the counter, and reports what it was.
    Delete,
}

/// What a count above the limit does to its counter's lifetime.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Excess {
    /// The lifetime continues.
    Ignored,
    /// The lifetime restarts.
    Restarts,
    /// The lifetime restarts, and doubles for each hit of the excess after the first.
    Doubles,
}

/// What a [`Tally`] reports of a counter that exists.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Tallied {
    /// The count.
    pub count: i64,
    /// Milliseconds until the counter no longer exists, at least 1; `None` if it never expires.
    pub ttl_ms: Option<u64>,
}

impl Tally {
    /// Runs the operation, and returns a reply for [`Tallied::from_reply`].
    pub fn apply(self, slot: &mut Slot, clock: StepClock) -> Reply {
        let now_ms = clock.now_ns.div_euclid(1_000_000);
        // An expiry names the counter's last millisecond. A caller that waits for `ttl_ms` must find it gone.
        let expiry = |ttl_ms: Option<u64>| ttl_ms.map(|ttl_ms| now_ms + bounded(ttl_ms) - 1);

        // Only this type writes to these keys, so they hold nothing but integers.
        let before = match *slot {
            Slot::Counter(Counter { value: CounterValue::Number(Number::Integer(count)), expires_ms }) => {
                Some((count, expires_ms))
            }
            Slot::Counter(_) | Slot::Window(_) | Slot::Absent => None,
        };
        let after = match self {
            Self::Add { amount, ttl_ms, limit, excess } => {
                let (earlier, expires_ms) = before.unwrap_or((0, expiry(ttl_ms)));
                let count = saturated(earlier.saturating_add(amount));
                let limit = limit.map(bounded);
                let expires_ms = match (excess, limit.map_or(0, |limit| count - limit)) {
                    (Excess::Restarts, 1..) => expiry(ttl_ms),
                    (Excess::Doubles, hits @ 1..) => expiry(ttl_ms.map(|ttl_ms| doubled(ttl_ms, hits - 1))),
                    _ if limit.is_some_and(|limit| earlier <= limit) => expires_ms.or(expiry(ttl_ms)),
                    _ => expires_ms,
                };
                Some((count, expires_ms))
            }
            Self::Refund(amount) => {
                before.map(|(count, expires_ms)| (count - bounded(amount).min(count.max(0)), expires_ms))
            }
            Self::Set { count, ttl_ms } => Some((saturated(count), expiry(ttl_ms))),
            Self::Get => before,
            Self::Delete => None,
        };

        let counter = |(count, expires_ms)| Slot::Counter(Counter::new(Number::Integer(count), expires_ms));
        *slot = after.map_or(Slot::Absent, counter);
        after.or(before).map_or(Reply::Null, |(count, expires_ms)| {
            let ttl_ms = expires_ms.map_or(Reply::Null, |expires_ms| Reply::Integer(expires_ms - now_ms + 1));
            Reply::Array(vec![Reply::Integer(count), ttl_ms])
        })
    }
}

impl Tallied {
    /// Reads the reply to a [`Tally`]. Returns `None` if there was no counter.
    pub fn from_reply(reply: &Reply) -> Option<Self> {
        let Reply::Array(fields) = reply else { return None };
        let field = |index: usize| match fields.get(index) {
            Some(Reply::Integer(number)) => Some(*number),
            _ => None,
        };
        Some(Self { count: field(0)?, ttl_ms: field(1).and_then(|ttl_ms| ttl_ms.try_into().ok()) })
    }
}

fn bounded(number: u64) -> i64 {
    number.min(MAX_COUNT.unsigned_abs()).cast_signed()
}

fn saturated(count: i64) -> i64 {
    count.clamp(-MAX_COUNT, MAX_COUNT)
}

fn doubled(ttl_ms: u64, times: i64) -> u64 {
    let factor = 2_u64.saturating_pow(times.try_into().unwrap_or(u32::MAX));
    ttl_ms.saturating_mul(factor).min(MAX_BACKOFF_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn add(amount: i64) -> Tally {
        Tally::Add { amount, ttl_ms: Some(100), limit: None, excess: Excess::Ignored }
    }

    /// Adds under a limit of 2.
    const fn limited(amount: i64, excess: Excess) -> Tally {
        Tally::Add { amount, ttl_ms: Some(100), limit: Some(2), excess }
    }

    /// A count and a lifetime, where 0 stands for none.
    type Expected = Option<(i64, u64)>;

    /// Runs each operation at its millisecond.
    fn check(steps: &[(i64, Tally, Expected)]) {
        let mut slot = Slot::Absent;
        for &(now_ms, tally, expected) in steps {
            if matches!(&slot, Slot::Counter(counter) if counter.is_expired(now_ms)) {
                slot = Slot::Absent;
            }
            let reply = tally.apply(&mut slot, StepClock { now_ns: now_ms * 1_000_000, wall_ns: 0 });
            let tallied = Tallied::from_reply(&reply).map(|tallied| (tallied.count, tallied.ttl_ms.unwrap_or(0)));
            assert_eq!(tallied, expected, "{tally:?} at {now_ms} ms");
        }
    }

    #[test]
    fn a_window_starts_at_its_first_hit_and_ends_when_it_said() {
        check(&[(5, add(3), Some((3, 100))), (104, add(8), Some((11, 1))), (105, add(8), Some((8, 100)))]);
    }

    #[test]
    fn only_a_count_above_the_limit_extends_the_window() {
        let hit = limited(1, Excess::Restarts);
        check(&[(0, hit, Some((1, 100))), (10, hit, Some((2, 90))), (20, hit, Some((3, 100)))]);
    }

    #[test]
    fn each_hit_above_the_limit_doubles_the_backoff() {
        let hits = |amount| limited(amount, Excess::Doubles);
        check(&[
            (0, hits(1), Some((1, 100))),
            (10, hits(1), Some((2, 90))),
            (20, hits(1), Some((3, 100))),
            (30, hits(1), Some((4, 200))),
            (40, hits(2), Some((6, 800))),
            (50, hits(i64::MAX), Some((MAX_COUNT, MAX_BACKOFF_MS))),
        ]);
    }

    #[test]
    fn a_negative_amount_grants_hits_until_the_window_ends() {
        check(&[
            (0, add(-3), Some((-3, 100))),
            (10, Tally::Refund(1), Some((-3, 90))),
            (20, add(4), Some((1, 80))),
            (30, add(i64::MIN), Some((-MAX_COUNT, 70))),
            (100, add(1), Some((1, 100))),
        ]);
    }

    #[test]
    fn a_count_without_expiry_gets_a_lifetime_only_within_the_limit() {
        let (set, hit) = (|count| Tally::Set { count, ttl_ms: None }, limited(1, Excess::Ignored));
        check(&[(0, set(2), Some((2, 0))), (10, hit, Some((3, 100)))]);
        check(&[(0, set(3), Some((3, 0))), (10, hit, Some((4, 0)))]);
    }

    #[test]
    fn a_refund_stops_at_zero_and_creates_no_counter() {
        let refund = Tally::Refund(5);
        check(&[
            (0, add(2), Some((2, 100))),
            (10, refund, Some((0, 90))),
            (100, refund, None),
            (100, Tally::Get, None),
        ]);
    }

    #[test]
    fn a_count_without_expiry_saturates_and_lasts_until_it_is_deleted() {
        let full = Some((MAX_COUNT, 0));
        check(&[
            (0, Tally::Set { count: 7, ttl_ms: None }, Some((7, 0))),
            (0, add(i64::MAX), full),
            (500, Tally::Delete, full),
            (500, Tally::Delete, None),
        ]);
    }
}
