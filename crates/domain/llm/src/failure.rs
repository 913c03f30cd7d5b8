//! Classifies provider failures and parses retry delays.

use std::borrow::Cow;
use std::time::Duration;

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;

/// Maximum retry delay that a provider can request.
const LONGEST_PAUSE: Duration = Duration::from_secs(86_400);

/// Why an attempt failed. Determines whether and where the call is retried.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Failure {
    /// The request is invalid, so no provider would accept it.
    Request,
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

impl Failure {
    /// Classifies a response. Returns `None` for a success.
    pub fn of_answer(status: u16, body: &[u8]) -> Option<Self> {
        let says = |text: &str| beginning(body).contains(text);
        Some(match status {
            200..=299 => return None,
            // A call that exceeds the per-minute token limit on its own can never succeed.
            429 if says("Request too large") => Self::Request,
            401..=403 => Self::Account,
            // Gemini returns 400 for an invalid key.
            400 if says("API_KEY_INVALID") => Self::Account,
            // OpenAI also returns 429 when the account's quota is exhausted.
            429 if says("insufficient_quota") => Self::Account,
            429 => Self::Limited,
            408 | 409 | 425 | 500..=599 => Self::Passing,
            _ => Self::Request,
        })
    }
}

/// Returns the first 4 KiB of an error body. The rest is not inspected.
fn beginning(body: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&body[..body.len().min(4_096)])
}

/// Returns whether an error reports that the call exceeds the model's context window.
pub fn exceeds_context(status: u16, body: &[u8]) -> bool {
    // The messages of OpenAI-compatible providers, Anthropic and Gemini.
    const MARKS: [&str; 4] = [
        "context_length_exceeded",
        "maximum context length",
        "prompt is too long",
        "exceeds the maximum number of tokens",
    ];
    matches!(status, 400 | 413 | 422) && MARKS.iter().any(|mark| beginning(body).contains(mark))
}

/// Parses a duration in multiples of `unit` seconds.
fn span(text: &str, unit: f64) -> Option<Duration> {
    let figure = text.trim().parse::<f64>().ok().filter(|figure| figure.is_finite() && *figure >= 0.0)?;
    Some(Duration::from_secs_f64((figure * unit).min(LONGEST_PAUSE.as_secs_f64())))
}

/// Parses the retry delay in a Gemini error, such as `"retryDelay": "34s"` (`google.rpc.RetryInfo`).
pub fn retry_delay(body: &[u8]) -> Option<Duration> {
    let text = beginning(body);
    let (_, after) = text.split_once("\"retryDelay\"")?;
    let (delay, _) = after.trim_start_matches([':', ' ', '"']).split_once("s\"")?;
    span(delay, 1.0)
}

/// Parses the retry delay from `retry-after-ms` or `retry-after` (seconds or a date; RFC 9110, 10.2.3). `now_ms` is in
/// Unix milliseconds.
pub fn retry_after<'a>(header: impl Fn(&str) -> Option<&'a str>, now_ms: i64) -> Option<Duration> {
    if let Some(pause) = header("retry-after-ms").and_then(|text| span(text, 0.001)) {
        return Some(pause);
    }
    let text = header("retry-after")?;
    span(text, 1.0).or_else(|| {
        let until = httpdate::parse_http_date(text.trim()).map(|date| date.try_into().unwrap_or(Timestamp::MAX));
        let until_ms = until.or_else(|_| DateTimeParser::new().parse_timestamp(text.trim())).ok()?.as_millisecond();
        let pause = Duration::from_millis(until_ms.saturating_sub(now_ms).max(0).unsigned_abs());
        Some(pause.min(LONGEST_PAUSE))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_may_pass_is_tried_again() {
        for (status, body, expected) in [
            (200, "", None),
            (400, "", Some(Failure::Request)),
            (404, "", Some(Failure::Request)),
            (422, "", Some(Failure::Request)),
            (401, "", Some(Failure::Account)),
            (402, "", Some(Failure::Account)),
            (429, "", Some(Failure::Limited)),
            (429, r#"{"error":{"code":"insufficient_quota"}}"#, Some(Failure::Account)),
            (408, "", Some(Failure::Passing)),
            (500, "", Some(Failure::Passing)),
            (529, "", Some(Failure::Passing)),
            (302, "", Some(Failure::Request)),
        ] {
            assert_eq!(Failure::of_answer(status, body.as_bytes()), expected, "{status} {body}");
        }
    }

    #[test]
    fn what_a_larger_model_may_answer_is_told_from_other_errors() {
        for (status, body, expected) in [
            (400, r#"{"error":{"code":"context_length_exceeded"}}"#, true),
            (400, r#"{"type":"error","error":{"message":"prompt is too long: 210000 tokens > 200000 maximum"}}"#, true),
            (400, r#"{"error":{"message":"unknown field"}}"#, false),
            (500, r#"{"error":{"code":"context_length_exceeded"}}"#, false),
        ] {
            assert_eq!(exceeds_context(status, body.as_bytes()), expected, "{status} {body}");
        }
    }

    #[test]
    fn gemini_tells_its_pause_in_the_body() {
        for (body, expected) in [
            (r#"{"error":{"details":[{"retryDelay":"34s"}]}}"#, Some(34_000)),
            (r#"[{"error": {"details": [{"retryDelay": "0.5s"}]}}]"#, Some(500)),
            (r#"{"error":{"details":[{"retryDelay":"soon"}]}}"#, None),
            ("{}", None),
        ] {
            assert_eq!(retry_delay(body.as_bytes()), expected.map(Duration::from_millis), "{body}");
        }
    }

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
