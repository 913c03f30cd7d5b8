//! Validates responses and counts denials.
//!
//! JSON is searched instead of parsed. A slow generator would leave the server idle between requests, which raises its
//! CPU per decision.

use std::sync::LazyLock;

use anyhow::{Context, Result, anyhow, bail, ensure};
use memchr::memmem::Finder;
use tollgate_api::frames;
use tollgate_test_support::Message;

static NOT_DEGRADED: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#""degraded":false"#));
static LIMIT_NAME: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#""name":"#));
static STATUS_429: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#""status":429"#));
static USAGE: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#""completion_tokens":200"#));

/// The expected form of a response.
#[derive(Clone, Copy)]
pub(super) enum Format {
    /// Tollgate's JSON, in which each decision lists this many limits.
    Json { limits: usize },
    /// The same as a binary frame.
    Frame { limits: usize },
    /// Status 200, with the headers of a matching limit.
    ForwardAuth,
    /// A chat completion of 200 tokens.
    Completion,
    /// Status 200, with the verdict in the body.
    Throttlecrab,
    /// For each command, an array of two integers. The second is the number of units granted.
    Redis,
    /// For each command, an array of five integers. The first is 1 for a denial.
    RedisCell,
}

impl Format {
    /// The number of denials in a response, or `None` while it is incomplete.
    ///
    /// # Errors
    /// The response is anything but `decisions` regular decisions.
    pub(super) fn denials(self, bytes: &[u8], decisions: usize) -> Result<Option<usize>> {
        let denials = match self {
            Self::Redis => redis_denials(bytes, decisions, &GRANTED_UNITS),
            Self::RedisCell => redis_denials(bytes, decisions, &LIMITED_FLAG),
            _ => Message::first_of(bytes).map(|message| self.http_denials(&message, decisions)).transpose(),
        };
        denials.with_context(|| {
            format!("unexpected response {:?}", String::from_utf8_lossy(&bytes[..bytes.len().min(700)]))
        })
    }

    pub(super) fn http_denials(self, message: &Message<'_>, decisions: usize) -> Result<usize> {
        let body = message.body;
        match (self, message.status().unwrap_or_default()) {
            (Self::Json { limits }, "200" | "429") => json_denials(body, decisions, limits),
            (Self::Frame { limits }, "200") => frame_denials(body, decisions, limits),
            (Self::ForwardAuth, "200") if message.head.contains("ratelimit-policy:") => Ok(0),
            (Self::Completion, "200") if USAGE.find(body).is_some() => Ok(0),
            (Self::Throttlecrab, "200") if body.starts_with(br#"{"allowed":true"#) => Ok(0),
            (Self::Throttlecrab, "200") if body.starts_with(br#"{"allowed":false"#) => Ok(1),
            (_, status) => bail!("status {status} without a result"),
        }
    }
}

fn json_denials(body: &[u8], decisions: usize, limits: usize) -> Result<usize> {
    let decided = NOT_DEGRADED.find_iter(body).count();
    ensure!(decided == decisions, "{decided} of {decisions} requests were decided; the rest failed or are degraded");
    ensure!(LIMIT_NAME.find_iter(body).count() == decisions * limits, "each request must match {limits} limits");
    Ok(STATUS_429.find_iter(body).count())
}

fn frame_denials(body: &[u8], decisions: usize, limits: usize) -> Result<usize> {
    let results = frames::read_results(body)?;
    ensure!(results.len() == decisions, "{} results for {decisions} requests", results.len());
    results.iter().try_fold(0, |denials, result| {
        let answer = result.as_ref().map_err(|problem| anyhow!("{problem:?}"))?;
        ensure!(!answer.degraded && answer.limits.len() == limits, "degraded, or not {limits} limits: {answer:?}");
        Ok(denials + usize::from(!answer.allowed))
    })
}

/// A reply that is an array of integers, one of which is the verdict.
struct Reply {
    header: &'static [u8],
    lines: usize,
    verdict_line: usize,
    allowed: &'static [u8],
    denied: &'static [u8],
}

const GRANTED_UNITS: Reply = Reply { header: b"*2", lines: 3, verdict_line: 2, allowed: b":1", denied: b":0" };
const LIMITED_FLAG: Reply = Reply { header: b"*5", lines: 6, verdict_line: 1, allowed: b":0", denied: b":1" };

/// Inlined, so that the comparisons are with constants and keep the generator fast.
#[inline(always)]
fn redis_denials(bytes: &[u8], decisions: usize, reply: &Reply) -> Result<Option<usize>> {
    let (mut lines, mut denials) = (0, 0);
    let received = bytes.split_inclusive(|byte| *byte == b'\n').filter_map(|line| line.strip_suffix(b"\r\n"));
    for (line, place) in received.zip((0..reply.lines).cycle()) {
        let is_expected = match place {
            0 => line == reply.header,
            _ if place == reply.verdict_line => line == reply.allowed || line == reply.denied,
            _ => line.starts_with(b":"),
        };
        ensure!(is_expected, "Redis replied {}", String::from_utf8_lossy(line));
        denials += usize::from(place == reply.verdict_line && line == reply.denied);
        lines += 1;
    }
    ensure!(lines <= reply.lines * decisions, "more replies than commands");
    Ok((lines == reply.lines * decisions).then_some(denials))
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: Format = Format::Json { limits: 1 };
    const ALLOWED: &str = r#"{"allowed":true,"degraded":false,"limits":[{"name":"a"}]}"#;
    const DENIED: &str = r#"{"status":429,"allowed":false,"degraded":false,"limits":[{"name":"a"}]}"#;

    fn http(status: u16, body: &str) -> String {
        format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    }

    #[test]
    fn denials_are_counted_once_the_response_is_complete() {
        for (format, response, decisions, denials) in [
            (JSON, http(200, ALLOWED), 1, 0),
            (JSON, http(429, DENIED), 1, 1),
            (JSON, http(200, &[DENIED, ALLOWED, DENIED].join(",")), 3, 2),
            (Format::Throttlecrab, http(200, r#"{"allowed":false}"#), 1, 1),
            (Format::Redis, "*2\r\n:0\r\n:1\r\n*2\r\n:1\r\n:0\r\n".to_owned(), 2, 1),
            (Format::RedisCell, "*5\r\n:1\r\n:1\r\n:0\r\n:1\r\n:1\r\n".to_owned(), 1, 1),
            (Format::RedisCell, "*5\r\n:0\r\n:1\r\n:0\r\n:-1\r\n:1\r\n".to_owned(), 1, 0),
        ] {
            for length in 0..=response.len() {
                let expected = (length == response.len()).then_some(denials);
                assert_eq!(format.denials(&response.as_bytes()[..length], decisions).unwrap(), expected, "{response}");
            }
        }
    }

    #[test]
    fn anything_but_a_regular_decision_is_an_error() {
        for (format, response, decisions) in [
            (JSON, http(503, ALLOWED), 1),
            (JSON, http(200, &ALLOWED.replace("false", "true")), 1),
            (JSON, http(200, r#"{"allowed":true,"degraded":false,"limits":[]}"#), 1),
            (JSON, http(200, &[ALLOWED, r#"{"status":503}"#].join(",")), 2),
            (Format::Frame { limits: 1 }, http(200, "\x01"), 1),
            (Format::ForwardAuth, http(200, ""), 1),
            (Format::Completion, http(429, DENIED), 1),
            (Format::Throttlecrab, http(200, "{}"), 1),
            (Format::Redis, "-ERR unknown command\r\n".to_owned(), 100),
        ] {
            assert!(format.denials(response.as_bytes(), decisions).is_err(), "{response}");
        }
    }
}
