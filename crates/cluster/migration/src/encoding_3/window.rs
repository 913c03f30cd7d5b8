//! The windows of encoding 3.

use jiff::Timestamp;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};
use tollgate_limiter::{CalendarUnit, ShardTime};

use super::algorithm::Algorithm;

const DAY_NS: i64 = 86_400_000_000_000;

/// The number of slices in a sliding window.
const SLICES: i64 = 32;

/// The units granted in the slice `[start, end)`.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct SliceGrant {
    pub(crate) start: ShardTime,
    pub(crate) end: ShardTime,
    pub(crate) units: u64,
}

/// How a limit divides time. Grants carry over unchanged between two algorithms with equal windows.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Window {
    Sliding { length_ns: i64 },
    Fixed { length_ns: i64, calendar: Option<CalendarUnit> },
}

impl Window {
    /// Returns the window of an algorithm that has one.
    pub(crate) fn of(algorithm: Algorithm) -> Option<Self> {
        match algorithm {
            Algorithm::SlidingWindow(quota) => Some(Self::Sliding { length_ns: quota.window_ns() }),
            Algorithm::FixedWindow(quota, calendar) => Some(Self::Fixed { length_ns: quota.window_ns(), calendar }),
            Algorithm::TokenBucket(_) | Algorithm::LeakyBucket(_) | Algorithm::Concurrency { .. } => None,
        }
    }

    /// Returns whether a grant still counts at `now`.
    pub(crate) fn counts(self, grant: &SliceGrant, now: ShardTime) -> bool {
        match self {
            Self::Sliding { length_ns } => grant.end.plus(-1).plus(length_ns) > now,
            Self::Fixed { .. } => grant.end > now,
        }
    }

    /// Returns a grant of `units` in the slice that contains `at`.
    pub(crate) fn grant_at(self, at: ShardTime, units: u64) -> SliceGrant {
        let aligned = |length_ns: i64, origin_ns: i64| {
            let length_ns = length_ns.max(1);
            (at.plus(-at.plus(-origin_ns).nanos().rem_euclid(length_ns)), length_ns)
        };
        let (start, length_ns) = match self {
            Self::Sliding { length_ns } => aligned(length_ns / SLICES, 0),
            Self::Fixed { length_ns, calendar: None } => aligned(length_ns, 0),
            Self::Fixed { calendar: Some(CalendarUnit::Day), .. } => aligned(DAY_NS, 0),
            // The first Monday of Unix time was 5 January 1970.
            Self::Fixed { calendar: Some(CalendarUnit::Week), .. } => aligned(7 * DAY_NS, 4 * DAY_NS),
            Self::Fixed { calendar: Some(CalendarUnit::Month), .. } => {
                let instant =
                    Timestamp::from_nanosecond(at.nanos().into()).expect("64 bits of nanoseconds are in range");
                let date = Offset::UTC.to_datetime(instant).date();
                let (midnight, _) = aligned(DAY_NS, 0);
                (midnight.plus(-i64::from(date.day() - 1) * DAY_NS), i64::from(date.days_in_month()) * DAY_NS)
            }
        };
        SliceGrant { start, end: start.plus(length_ns), units }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(text: &str) -> ShardTime {
        ShardTime::from_nanos(text.parse::<Timestamp>().expect("a valid time").as_nanosecond() as i64)
    }

    #[test]
    fn grant_covers_the_slice_that_contains_the_instant() {
        let calendar = |unit: CalendarUnit| Window::Fixed { length_ns: unit.longest_ns(), calendar: Some(unit) };
        for (window, start, end) in [
            (Window::Sliding { length_ns: 32 * DAY_NS }, "2028-02-17T00:00Z", "2028-02-18T00:00Z"),
            (Window::Fixed { length_ns: DAY_NS / 24, calendar: None }, "2028-02-17T13:00Z", "2028-02-17T14:00Z"),
            (calendar(CalendarUnit::Day), "2028-02-17T00:00Z", "2028-02-18T00:00Z"),
            (calendar(CalendarUnit::Week), "2028-02-14T00:00Z", "2028-02-21T00:00Z"),
            (calendar(CalendarUnit::Month), "2028-02-01T00:00Z", "2028-03-01T00:00Z"),
        ] {
            let expected = SliceGrant { start: time(start), end: time(end), units: 5 };
            assert_eq!(window.grant_at(time("2028-02-17T13:45Z"), 5), expected, "{window:?}");
        }
    }
}
