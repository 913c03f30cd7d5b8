//! Calls that failed: what was wrong, and whether another attempt can help.

use std::borrow::Cow;
use std::time::Duration;

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The longest pause that a provider can ask for.
const LONGEST_PAUSE: Duration = Duration::from_secs(86_400);

/// Why a provider has not answered a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Failure {
    /// The request is at fault: no provider would answer it.
    Request,
    /// The provider's key is wrong, or it has nothing left to spend: another provider may answer.
    Account,
    /// The provider fails so often that it is not called for a while: another one may answer.
    LeftAlone,
    /// The client's own time was over before the provider's.
    Late,
    /// A limit of the provider.
    Limited,
    /// It may answer the next time.
    Passing,
}

impl Failure {
    /// The failure that an answer tells of; `None` for one that is none.
    pub fn of_answer(status: u16, body: &[u8]) -> Option<Self> {
        let says = |text: &str| beginning(body).contains(text);
        Some(match status {
            200..=299 => return None,
            // A call with more tokens than a minute has fits at no time.
            429 if says("Request too large") => Self::Request,
            401..=403 => Self::Account,
            // So does Gemini tell of a key that is wrong.
            400 if says("API_KEY_INVALID") => Self::Account,
            // OpenAI answers so, too, when the account has nothing left.
            429 if says("insufficient_quota") => Self::Account,
            429 => Self::Limited,
            408 | 409 | 425 | 500..=599 => Self::Passing,
            _ => Self::Request,
        })
    }
}

/// The part of an error that is looked at.
fn beginning(body: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&body[..body.len().min(4_096)])
}

/// True if an error says that the call does not fit into the context window of the model: a larger one may answer it.
pub fn exceeds_context(status: u16, body: &[u8]) -> bool {
    // OpenAI and those that speak its form, Anthropic, and Gemini.
    const MARKS: [&str; 4] = [
        "context_length_exceeded",
        "maximum context length",
        "prompt is too long",
        "exceeds the maximum number of tokens",
    ];
    matches!(status, 400 | 413 | 422) && MARKS.iter().any(|mark| beginning(body).contains(mark))
}

/// Fault in an answer that says that all is well.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// It is no JSON object.
    NotJson,
    /// It tells of an error.
    Error,
}

impl Fault {
    /// The fault in an answer; `None` if it has none.
    pub fn of_answer(body: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Answer {
            error: Option<IgnoredAny>,
        }
        match serde_json::from_slice::<Answer>(body) {
            Ok(Answer { error: None }) if body.trim_ascii_start().starts_with(b"{") => None,
            Ok(Answer { error: Some(_) }) => Some(Self::Error),
            Ok(_) | Err(_) => Some(Self::NotJson),
        }
    }
}

/// A span of so many seconds times `unit`, as a provider writes it.
fn span(text: &str, unit: f64) -> Option<Duration> {
    let figure = text.trim().parse::<f64>().ok().filter(|figure| figure.is_finite() && *figure >= 0.0)?;
    Some(Duration::from_secs_f64((figure * unit).min(LONGEST_PAUSE.as_secs_f64())))
}

/// The time for which Gemini wants to be left alone, such as `"retryDelay": "34s"` in the details of its errors (`google.rpc.RetryInfo`).
pub fn retry_delay(body: &[u8]) -> Option<Duration> {
    let text = beginning(body);
    let (_, after) = text.split_once("\"retryDelay\"")?;
    let (delay, _) = after.trim_start_matches([':', ' ', '"']).split_once("s\"")?;
    span(delay, 1.0)
}

/// The time for which a provider wants to be left alone, by the headers `retry-after-ms` and `retry-after` (seconds or a date; RFC 9110, 10.2.3).
/// `now_ms` is in Unix milliseconds.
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
    fn an_answer_that_says_that_all_is_well_may_be_none() {
        for (body, expected) in [
            (r#"{"choices":[],"error":null}"#, None),
            (r#"{"data":[]}"#, None),
            (r#"{"error":{"message":"overloaded"}}"#, Some(Fault::Error)),
            ("", Some(Fault::NotJson)),
            (r#"{"a":"#, Some(Fault::NotJson)),
            ("[null]", Some(Fault::NotJson)),
        ] {
            assert_eq!(Fault::of_answer(body.as_bytes()), expected, "{body}");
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
