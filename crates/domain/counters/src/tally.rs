//! The operations of the HTTP API on a count of hits. Their conditions would take a script in Redis.

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Counter, Number};

use crate::{Reply, Slot, StepClock};

/// The largest count: the largest integer that every JSON parser reads exactly.
const MAX_COUNT: i64 = (1 << 53) - 1;

/// An operation on the first key of its step. A `ttl_ms` of `None` means that the counter never expires.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Tally {
    /// Adds to the count, and creates the counter if it is absent.
    Add {
        /// The hits to add. The count saturates.
        amount: u64,
        /// The lifetime of a new counter.
        ttl_ms: Option<u64>,
        /// A count above this one restarts the lifetime.
        extends_above: Option<u64>,
    },
    /// Subtracts from the count, down to 0. It creates no counter, which would give the next window extra hits.
    Refund(u64),
    /// Replaces the count and its lifetime.
    Set {
        /// The new count.
        count: u64,
        /// The new lifetime.
        ttl_ms: Option<u64>,
    },
    /// Reads the counter.
    Get,
    /// Removes the counter, and reports what it was.
    Delete,
}

/// What a [`Tally`] reports of a counter that exists.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Tallied {
    /// The count.
    pub count: u64,
    /// Milliseconds until the counter no longer exists, at least 1; `None` if it never expires.
    pub ttl_ms: Option<u64>,
}

impl Tally {
    /// Runs the operation, and returns a reply for [`Tallied::from_reply`].
    pub fn apply(self, slot: &mut Slot, clock: StepClock) -> Reply {
        let now_ms = clock.now_ns.div_euclid(1_000_000);
        let bounded = |number: u64| number.min(MAX_COUNT.unsigned_abs()).cast_signed();
        // An expiry names the counter's last millisecond. A caller that waits for `ttl_ms` must find it gone.
        let expiry = |ttl_ms: Option<u64>| ttl_ms.map(|ttl_ms| now_ms + bounded(ttl_ms) - 1);

        // Only this type writes to these keys, so they hold nothing but integers.
        let before = match *slot {
            Slot::Counter(Counter { number: Number::Integer(count), expires_ms }) => Some((count, expires_ms)),
            Slot::Counter(_) | Slot::Window(_) | Slot::Absent => None,
        };
        let after = match self {
            Self::Add { amount, ttl_ms, extends_above } => {
                let (count, expires_ms) = before.unwrap_or((0, expiry(ttl_ms)));
                let count = (count + bounded(amount)).min(MAX_COUNT);
                let extends = extends_above.is_some_and(|limit| count > bounded(limit));
                Some((count, if extends { expiry(ttl_ms) } else { expires_ms }))
            }
            Self::Refund(amount) => before.map(|(count, expires_ms)| ((count - bounded(amount)).max(0), expires_ms)),
            Self::Set { count, ttl_ms } => Some((bounded(count), expiry(ttl_ms))),
            Self::Get => before,
            Self::Delete => None,
        };

        let counter = |(count, expires_ms)| Slot::Counter(Counter { number: Number::Integer(count), expires_ms });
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
            Some(Reply::Integer(number)) => u64::try_from(*number).ok(),
            _ => None,
        };
        Some(Self { count: field(0)?, ttl_ms: field(1) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn add(amount: u64, extends_above: Option<u64>) -> Tally {
        Tally::Add { amount, ttl_ms: Some(100), extends_above }
    }

    /// A count and a lifetime, where 0 stands for none.
    type Expected = Option<(u64, u64)>;

    /// Runs each operation at its millisecond.
    fn check(steps: &[(i64, Tally, Expected)]) {
        let mut slot = Slot::Absent;
        for &(now_ms, tally, expected) in steps {
            if matches!(slot, Slot::Counter(counter) if counter.is_expired(now_ms)) {
                slot = Slot::Absent;
            }
            let reply = tally.apply(&mut slot, StepClock { now_ns: now_ms * 1_000_000, wall_ns: 0 });
            let tallied = Tallied::from_reply(&reply).map(|tallied| (tallied.count, tallied.ttl_ms.unwrap_or(0)));
            assert_eq!(tallied, expected, "{tally:?} at {now_ms} ms");
        }
    }

    #[test]
    fn a_window_starts_at_its_first_hit_and_ends_when_it_said() {
        check(&[
            (5, add(3, None), Some((3, 100))),
            (104, add(8, None), Some((11, 1))),
            (105, add(8, None), Some((8, 100))),
        ]);
    }

    #[test]
    fn only_a_count_above_the_limit_extends_the_window() {
        let hit = add(1, Some(2));
        check(&[(0, hit, Some((1, 100))), (10, hit, Some((2, 90))), (20, hit, Some((3, 100)))]);
    }

    #[test]
    fn a_refund_stops_at_zero_and_creates_no_counter() {
        let refund = Tally::Refund(5);
        check(&[
            (0, add(2, None), Some((2, 100))),
            (10, refund, Some((0, 90))),
            (100, refund, None),
            (100, Tally::Get, None),
        ]);
    }

    #[test]
    fn a_count_without_expiry_saturates_and_lasts_until_it_is_deleted() {
        let full = Some((MAX_COUNT.unsigned_abs(), 0));
        check(&[
            (0, Tally::Set { count: 7, ttl_ms: None }, Some((7, 0))),
            (0, add(u64::MAX, None), full),
            (500, Tally::Delete, full),
            (500, Tally::Delete, None),
        ]);
    }
}
