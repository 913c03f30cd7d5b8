//! Converts between the nanoseconds that shards use and the `Duration` that tokio uses.

use std::time::Duration;

/// Converts to nanoseconds, saturating at about 292 years.
pub fn nanos(span: Duration) -> i64 {
    i64::try_from(span.as_nanos()).unwrap_or(i64::MAX)
}

/// Converts from nanoseconds. Negative values become zero.
pub fn duration(span_ns: i64) -> Duration {
    Duration::from_nanos(span_ns.max(0).unsigned_abs())
}
