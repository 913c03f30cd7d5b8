//! The classes of failed attempts, and the retry delay in response headers.

use std::time::Duration;

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;

/// Maximum retry delay that a server can request.
const LONGEST_PAUSE: Duration = Duration::from_secs(86_400);

/// Why an attempt failed. Determines whether and where the call is retried.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Failure {
    /// The request is invalid, so no provider would accept it.
    Request,
    /// This provider cannot serve this request, because of its size, its content or its model. Another provider may.
    Unfit,
    /// The API key is invalid or the account's quota is exhausted. Another provider may succeed.
    Account,
    /// The provider's circuit breaker is open. Another provider may succeed.
    LeftAlone,
    /// The client's deadline passed before the provider's timeout.
    Late,
    /// The call was rate limited.
    Limited,
    /// A transient failure. A retry may succeed.
    Passing,
}

/// Parses a duration in multiples of `unit` seconds.
pub(crate) fn span(text: &str, unit: f64) -> Option<Duration> {
    let figure = text.trim().parse::<f64>().ok().filter(|figure| figure.is_finite() && *figure >= 0.0)?;
    Some(Duration::from_secs_f64((figure * unit).min(LONGEST_PAUSE.as_secs_f64())))
}

/// Parses the retry delay from `retry-after-ms` or `retry-after`. `now_ms` is in Unix milliseconds.
pub fn retry_after<'a>(header: impl Fn(&str) -> Option<&'a str>, now_ms: i64) -> Option<Duration> {
    if let Some(pause) = header("retry-after-ms").and_then(|text| span(text, 0.001)) {
        return Some(pause);
    }
    parse_retry_after(header("retry-after")?, now_ms)
}

/// Parses a `Retry-After` value: seconds, an HTTP date (RFC 9110, 10.2.3) or an email-style date. The delay is at most a
/// day. `now_ms` is in Unix milliseconds.
pub fn parse_retry_after(text: &str, now_ms: i64) -> Option<Duration> {
    span(text, 1.0).or_else(|| {
        let until = httpdate::parse_http_date(text.trim()).map(|date| date.try_into().unwrap_or(Timestamp::MAX));
        let until = until.or_else(|_| DateTimeParser::new().relaxed_weekday(true).parse_timestamp(text.trim())).ok()?;
        let pause = Duration::from_millis(until.as_millisecond().saturating_sub(now_ms).max(0).unsigned_abs());
        Some(pause.min(LONGEST_PAUSE))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_read_in_every_form_and_never_longer_than_a_day() {
        const NOW_MS: i64 = 1_798_000_000_000;
        let asked =
            |name: &'static str, value: &'static str| retry_after(|wanted| (wanted == name).then_some(value), NOW_MS);
        for (name, value, expected_ms) in [
            ("retry-after", "3", Some(3_000)),
            ("retry-after", "0.5", Some(500)),
            ("retry-after-ms", "250", Some(250)),
            ("retry-after", "31536000", Some(86_400_000)),
            ("retry-after", "1e99", Some(86_400_000)),
            ("retry-after", "Wed, 23 Dec 2026 04:26:50 GMT", Some(10_000)),
            ("retry-after", "Wed, 23 Dec 2020 04:26:50 GMT", Some(0)),
            ("retry-after", "Wednesday, 23-Dec-26 04:26:50 GMT", Some(10_000)),
            ("retry-after", "Wed Dec 23 04:26:50 2026", Some(10_000)),
            ("retry-after", "Fri, 31 Dec 9999 23:59:59 GMT", Some(86_400_000)),
            ("retry-after", "-1", None),
            ("retry-after", "soon", None),
            ("date", "3", None),
        ] {
            assert_eq!(asked(name, value), expected_ms.map(Duration::from_millis), "{name}: {value}");
        }
    }
}
