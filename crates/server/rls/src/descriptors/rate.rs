//! The rate of a rule, and the algorithm that enforces it.

use tollgate_limiter::{Algorithm, LimitError, Pace, Quota};

/// A bucket counts denied hits up to this multiple of its limit. Each takes a commit, so a flood must not count forever.
const CEILING: u64 = 10;

/// The period of a rate. The discriminants are those of Envoy's `RateLimit.Unit`.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum TimeUnit {
    /// One second.
    Second = 1,
    /// 60 seconds.
    Minute = 2,
    /// 60 minutes.
    Hour = 3,
    /// 24 hours.
    Day = 4,
    /// 30 days.
    Month = 5,
    /// 365 days.
    Year = 6,
    /// 7 days.
    Week = 7,
}

impl TimeUnit {
    /// All units, ordered by their numbers.
    pub(crate) const ALL: [Self; 7] =
        [Self::Second, Self::Minute, Self::Hour, Self::Day, Self::Month, Self::Year, Self::Week];

    /// Finds a unit by its name, in any case.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|unit| unit.name().eq_ignore_ascii_case(name))
    }

    /// Finds a unit by its protobuf number.
    pub(crate) fn from_number(number: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|unit| *unit as i32 == number)
    }

    /// Returns the protobuf name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Second => "SECOND",
            Self::Minute => "MINUTE",
            Self::Hour => "HOUR",
            Self::Day => "DAY",
            Self::Month => "MONTH",
            Self::Year => "YEAR",
            Self::Week => "WEEK",
        }
    }

    /// Returns the length in nanoseconds.
    pub(crate) fn length_ns(self) -> i64 {
        let seconds = match self {
            Self::Second => 1,
            Self::Minute => 60,
            Self::Hour => 3_600,
            Self::Day => 86_400,
            Self::Month => 30 * 86_400,
            Self::Year => 365 * 86_400,
            Self::Week => 7 * 86_400,
        };
        seconds * 1_000_000_000
    }
}

/// A number of requests per unit of time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Rate {
    /// The number of requests; 0 denies all of them.
    pub(crate) requests_per_unit: u32,
    /// The period.
    pub(crate) unit: TimeUnit,
    /// The algorithm. For a rate of 0 it has a rate of 1, because no algorithm is empty: see [`Rate::capacity`].
    pub(crate) algorithm: Algorithm,
}

impl Rate {
    /// Creates a rate whose windows begin at multiples of `unit` since the Unix epoch.
    pub(crate) fn fixed_window(requests_per_unit: u32, unit: TimeUnit) -> Self {
        Self { requests_per_unit, unit, algorithm: Algorithm::FixedWindow(quota(requests_per_unit, unit), None) }
    }

    /// Creates a rate with the named algorithm. An empty name selects the fixed window.
    pub(super) fn new(requests_per_unit: u32, unit: TimeUnit, name: &str, burst: Option<u32>) -> Result<Self, String> {
        let quota = quota(requests_per_unit, unit);
        let pace = || {
            Pace::new(quota.units(), quota.window_ns(), burst.map_or(quota.units(), u64::from))
                .map_err(|error: LimitError| format!("invalid rate limit: {error}"))
        };
        let algorithm = match name {
            // The protocol cannot delay a request, and a leaky bucket without a queue admits what a token bucket does.
            "token_bucket" | "leaky_bucket" => Algorithm::TokenBucket(pace()?),
            "" | "fixed_window" | "sliding_window" if burst.is_some() => {
                return Err("burst_limit requires the algorithm token_bucket or leaky_bucket".to_owned());
            }
            "" | "fixed_window" => Algorithm::FixedWindow(quota, None),
            "sliding_window" => Algorithm::SlidingWindow(quota),
            _ => {
                let known = "fixed_window, sliding_window, token_bucket or leaky_bucket";
                return Err(format!("invalid algorithm '{name}': use {known}"));
            }
        };
        Ok(Self { requests_per_unit, unit, algorithm })
    }

    /// Returns the most hits that one request can be granted.
    pub(crate) fn capacity(&self) -> u64 {
        if self.requests_per_unit == 0 { 0 } else { self.algorithm.capacity() }
    }

    /// Returns the algorithm whose capacity is the usage at which a bucket stops counting denied hits. Reading a bucket
    /// with it reveals usage beyond the limit.
    pub(crate) fn ceiling(&self) -> Algorithm {
        let rate = u64::from(self.requests_per_unit.max(1));
        let window = || Quota::new(rate * CEILING, self.unit.length_ns()).expect("the quota has 36 bits");
        match self.algorithm {
            // A bucket that takes a century to refill has no room for a debt.
            Algorithm::TokenBucket(pace) => {
                Algorithm::TokenBucket(Pace::new(rate, pace.per_ns(), pace.burst().max(rate) * CEILING).unwrap_or(pace))
            }
            Algorithm::SlidingWindow(_) => Algorithm::SlidingWindow(window()),
            _ => Algorithm::FixedWindow(window(), None),
        }
    }

    /// Returns how many of `hits` denied hits a bucket with this `usage` counts.
    pub(crate) fn countable(&self, hits: u64, usage: u64) -> u64 {
        let headroom = self.ceiling().capacity().saturating_sub(usage);
        match self.algorithm {
            // A window forgets any excess, but a token bucket must refill all of it.
            Algorithm::TokenBucket(_) => hits.min(headroom),
            _ if headroom == 0 => 0,
            _ => hits.min(u32::MAX.into()),
        }
    }

    /// Returns whether usage is counted in fixed windows.
    pub(crate) fn is_fixed_window(&self) -> bool {
        matches!(self.algorithm, Algorithm::FixedWindow(..))
    }
}

fn quota(requests_per_unit: u32, unit: TimeUnit) -> Quota {
    Quota::new(requests_per_unit.max(1).into(), unit.length_ns()).expect("every unit and 32-bit rate is a valid quota")
}
