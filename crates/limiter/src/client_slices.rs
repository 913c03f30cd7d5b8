//! Client slices: units that a client receives in advance and spends locally for a short time.
//!
//! A slice is a reservation whose units stay usable until it expires. They start to refill at that instant, or count in
//! the window that contains it. The limit therefore holds in every time span, whenever the client spends them.

use serde::{Deserialize, Serialize};

use crate::{Algorithm, BucketStatus, ShardTime};

/// A limit's settings for client slices.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ClientSlices {
    /// Maximum size of a slice, in thousandths of the bucket's remaining units.
    pub max_permille: u32,
    /// Lifetime of a slice, in nanoseconds.
    pub ttl_ns: i64,
}

/// The size and lifetime of a client slice.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SliceSize {
    /// Number of units.
    pub units: u64,
    /// Lifetime of the slice, in nanoseconds.
    pub ttl_ns: i64,
}

/// Maximum lifetime of a slice, in thousandths of the bucket's refill time. A slice taken from a full bucket pauses the
/// refill for its lifetime.
const MAX_TTL_PERMILLE: u32 = 250;

/// The same bound for the slice of a node, which must also outlast its transit.
const MAX_DISTANT_TTL_PERMILLE: u32 = 500;

/// Minimum lifetime of a slice, because clients receive it in whole milliseconds.
const MIN_TTL_NS: i64 = 1_000_000;

impl ClientSlices {
    /// Returns the largest slice for a bucket with this status, or `None` if it is below one unit or one millisecond.
    pub fn largest(self, algorithm: &Algorithm, status: BucketStatus) -> Option<SliceSize> {
        self.largest_within(algorithm, status, self.max_permille.min(MAX_TTL_PERMILLE))
    }

    /// Like [`ClientSlices::largest`], for a node. Its slice lasts `transit_ns` longer.
    pub fn largest_distant(self, algorithm: &Algorithm, status: BucketStatus, transit_ns: i64) -> Option<SliceSize> {
        let longer = Self { ttl_ns: self.ttl_ns.saturating_add(transit_ns), ..self };
        longer.largest_within(algorithm, status, MAX_DISTANT_TTL_PERMILLE)
    }

    fn largest_within(self, algorithm: &Algorithm, status: BucketStatus, ttl_permille: u32) -> Option<SliceSize> {
        // Slices shrink as the bucket empties, which leaves the last units for ordinary requests.
        let share = scaled(status.remaining, self.max_permille);
        let size = match algorithm {
            Algorithm::TokenBucket(pace) => {
                // In a nearly full bucket, the slice's lifetime uses up part of the burst.
                let fills_in = pace.tolerance_ns().unsigned_abs();
                let longest = scaled(fills_in, ttl_permille).cast_signed();
                let ttl_ns = self.ttl_ns.min(longest);
                let refilled = pace.units(pace.ticks(ShardTime::from_nanos(ttl_ns))).saturating_add(1);
                SliceSize { units: share.min(pace.burst().saturating_sub(refilled)), ttl_ns }
            }
            Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..) => SliceSize { units: share, ttl_ns: self.ttl_ns },
            Algorithm::LeakyBucket(_) | Algorithm::Concurrency { .. } => return None,
        };
        (size.units > 0 && size.ttl_ns >= MIN_TTL_NS).then_some(size)
    }
}

/// Returns `permille` thousandths of `number`.
fn scaled(number: u64, permille: u32) -> u64 {
    let part = u128::from(number) * u128::from(permille) / 1_000;
    u64::try_from(part).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Pace, Quota};

    const MS: i64 = 1_000_000;

    #[test]
    fn a_slice_is_a_share_of_what_a_bucket_has_left() {
        let bucket = |rate, burst| Algorithm::TokenBucket(Pace::new(rate, 1_000 * MS, burst).expect("a legal pace"));
        let window = Algorithm::FixedWindow(Quota::new(1_000, 60_000 * MS).expect("a legal quota"), None);

        // (algorithm, units left, thousandths, units and milliseconds of the slice)
        for (algorithm, remaining, max_permille, expected) in [
            (bucket(100, 1_000), 1_000, 100, Some((100, 200))),
            (bucket(100, 1_000), 30, 100, Some((3, 200))),
            (bucket(100, 1_000), 0, 100, None),
            (bucket(100, 9), 9, 100, None),
            // It lasts no longer than a tenth, or at most a quarter, of the time in which the bucket fills.
            (bucket(1_000, 1_000), 1_000, 100, Some((100, 100))),
            (bucket(1_000, 100), 100, 1_000, Some((74, 25))),
            (bucket(1_000_000, 1_000), 1_000, 100, None),
            (window, 1_000, 100, Some((100, 200))),
            (window, 7, 1_000, Some((7, 200))),
            (Algorithm::LeakyBucket(Pace::new(10, 1_000 * MS, 100).expect("a legal pace")), 100, 100, None),
            (Algorithm::Concurrency { permits: 100, ttl_ns: 1_000 * MS }, 100, 100, None),
        ] {
            let status = BucketStatus { limit: 0, remaining, retry_after_ns: 0, reset_after_ns: 0 };
            let size = ClientSlices { max_permille, ttl_ns: 200 * MS }.largest(&algorithm, status);
            let size = size.map(|SliceSize { units, ttl_ns }| (units, ttl_ns / MS));
            assert_eq!(size, expected, "{algorithm:?}, {remaining} left, {max_permille}");
        }
    }
}
