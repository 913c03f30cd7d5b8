//! The algorithms of encoding 3.

use serde::{Deserialize, Serialize};
use tollgate_limiter::{self as limiter, Calendar, CalendarUnit, LimitError, MAX_UNITS, Quota, ShardTime};

/// The furthest that a rescaled bucket may lie ahead: 200 years.
const MAX_AHEAD_NS: i128 = 2 * 100 * 366 * 86_400_000_000_000;

/// The algorithm of a limit. Calendars had no time zones.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) enum Algorithm {
    TokenBucket(Pace),
    LeakyBucket(Pace),
    SlidingWindow(Quota),
    FixedWindow(Quota, Option<CalendarUnit>),
    Concurrency { permits: u64, ttl_ns: i64 },
}

impl Algorithm {
    /// Returns the pace of a token bucket or a leaky bucket.
    pub(crate) fn pace(self) -> Option<Pace> {
        match self {
            Self::TokenBucket(pace) | Self::LeakyBucket(pace) => Some(pace),
            Self::SlidingWindow(_) | Self::FixedWindow(..) | Self::Concurrency { .. } => None,
        }
    }

    /// Returns the current form of the algorithm. Quotas above [`MAX_UNITS`], which encoding 3 allowed, are capped.
    pub(crate) fn converted(self) -> limiter::Algorithm {
        let capped = |quota: Quota| Quota::new(quota.units().min(MAX_UNITS), quota.window_ns()).unwrap_or(quota);
        match self {
            Self::TokenBucket(Pace(pace)) => limiter::Algorithm::TokenBucket(pace),
            Self::LeakyBucket(Pace(pace)) => limiter::Algorithm::LeakyBucket(pace),
            Self::SlidingWindow(quota) => limiter::Algorithm::SlidingWindow(capped(quota)),
            Self::FixedWindow(quota, unit) => limiter::Algorithm::FixedWindow(capped(quota), unit.map(Calendar::utc)),
            Self::Concurrency { permits, ttl_ns } => {
                limiter::Algorithm::Concurrency { permits: permits.min(MAX_UNITS), ttl_ns }
            }
        }
    }
}

/// A rate and a burst. Encoding 3 rounded the interval of a unit up to whole nanoseconds, so the same arrival time stands for at
/// least as many units under the current, exact interval.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(try_from = "StoredPace", into = "StoredPace")]
pub(crate) struct Pace(pub(crate) limiter::Pace);

#[derive(Deserialize, Serialize)]
struct StoredPace {
    rate: u64,
    per_ns: i64,
    burst: u64,
    interval_ns: i64,
}

impl TryFrom<StoredPace> for Pace {
    type Error = LimitError;

    fn try_from(stored: StoredPace) -> Result<Self, LimitError> {
        limiter::Pace::new(stored.rate, stored.per_ns, stored.burst).map(Self)
    }
}

impl From<Pace> for StoredPace {
    fn from(pace: Pace) -> Self {
        Self { rate: pace.0.rate(), per_ns: pace.0.per_ns(), burst: pace.0.burst(), interval_ns: pace.interval_ns() }
    }
}

impl Pace {
    fn interval_ns(self) -> i64 {
        self.0.per_ns().unsigned_abs().div_ceil(self.0.rate()).cast_signed()
    }

    /// Returns the arrival time that stands for the same usage under `new`, which replaces this pace at `changed`.
    pub(crate) fn rescaled(self, arrival: ShardTime, changed: ShardTime, new: Self) -> ShardTime {
        let ahead_ns = arrival.since(changed);
        if ahead_ns <= 0 || self.interval_ns() == new.interval_ns() {
            return arrival;
        }

        let product = i128::from(ahead_ns) * i128::from(new.interval_ns());
        let old = i128::from(self.interval_ns());
        let scaled = product / old + i128::from(product % old != 0);
        changed.plus(scaled.min(MAX_AHEAD_NS) as i64)
    }
}
