//! Validates responses, and counts their decisions, denials and failures.
//!
//! JSON is searched instead of parsed. A slow generator would leave the server idle between requests, which raises its
//! CPU per decision.

use std::sync::LazyLock;

use anyhow::{Context, Result, bail, ensure};
use memchr::memmem::Finder;
use tollgate_api::frames;
use tollgate_test_support::Message;

use super::failures::Failures;

static NOT_DEGRADED: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#""degraded":false"#));
static DEGRADED: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#""degraded":true"#));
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
    /// This reply for each request.
    Redis(RedisReply),
    /// The same, each followed by the reply to `WAITAOF`: the numbers of local and of replica logs that are synced.
    ReplicatedRedis(RedisReply),
}

/// How the reply to a request over RESP shows a denial.
#[derive(Clone, Copy)]
pub(super) enum RedisReply {
    /// An array of two integers. The second is the number of units granted.
    Granted,
    /// An array of five integers. The first is 1 for a denial.
    Cell,
    /// The count from `INCR`, which is a denial above `bound`, and then the reply to `EXPIRE`.
    Incremented { bound: u64 },
    /// An array of such a count and the time until it expires.
    Counted { bound: u64 },
}

/// The results of the requests in one round trip.
#[derive(Default)]
pub(super) struct Outcome {
    /// Includes the denials.
    pub(super) decisions: u64,
    pub(super) denials: u64,
    pub(super) failures: Failures,
}

impl Outcome {
    pub(super) fn failed(kind: &str, requests: u64) -> Self {
        let mut outcome = Self::default();
        outcome.failures.add(kind, requests);
        outcome
    }

    fn decided(decisions: u64, denials: u64) -> Self {
        Self { decisions, denials, ..Self::default() }
    }

    fn add_decision(&mut self, is_denied: bool) {
        self.decisions += 1;
        self.denials += u64::from(is_denied);
    }
}

impl Format {
    /// The outcome of a response to `requests` requests, or `None` while it is incomplete.
    ///
    /// # Errors
    /// The response is malformed, or its decisions are not those of the workload's limits.
    pub(super) fn outcome(self, bytes: &[u8], requests: u64) -> Result<Option<Outcome>> {
        let outcome = match self {
            Self::Redis(reply) | Self::ReplicatedRedis(reply) => self.redis_outcome(reply, bytes, requests),
            _ => Message::first_of(bytes).map(|message| self.http_outcome(&message, requests)).transpose(),
        };
        outcome.with_context(|| {
            format!("unexpected response {:?}", String::from_utf8_lossy(&bytes[..bytes.len().min(700)]))
        })
    }

    fn http_outcome(self, message: &Message<'_>, requests: u64) -> Result<Outcome> {
        let (body, decided) = (message.body, |denials| Ok(Outcome::decided(1, denials)));
        match (self, message.status().context("no status")?) {
            (Self::Json { limits }, status @ ("200" | "429")) => json_outcome(status, body, requests, limits),
            (Self::Frame { limits }, "200") => frame_outcome(body, requests, limits),
            (Self::ForwardAuth, "200") if message.head.contains("ratelimit-policy:") => decided(0),
            (Self::Completion, "200") if USAGE.find(body).is_some() => decided(0),
            (Self::Throttlecrab, "200") if body.starts_with(br#"{"allowed":true"#) => decided(0),
            (Self::Throttlecrab, "200") if body.starts_with(br#"{"allowed":false"#) => decided(1),
            (_, "200") => bail!("status 200 without a result"),
            (_, status) => Ok(Outcome::failed(&format!("status {status}"), requests)),
        }
    }

    fn redis_outcome(self, reply: RedisReply, mut bytes: &[u8], requests: u64) -> Result<Option<Outcome>> {
        let mut outcome = Outcome::default();
        for _ in 0..requests {
            let is_denied = reply.next_denial(&mut bytes)?;
            let synced = match self {
                Self::ReplicatedRedis(_) => next_array(&mut bytes)?,
                _ => Some(Ok([1, 1])),
            };
            match is_denied.zip(synced) {
                None => return Ok(None),
                Some((Ok(is_denied), Ok([1, 1..=2]))) => outcome.add_decision(is_denied),
                Some((Ok(_), Ok(_))) => outcome.failures.add("not replicated", 1),
                Some((Err(code), _) | (_, Err(code))) => outcome.failures.add(&format!("error {code}"), 1),
            }
        }
        ensure!(bytes.is_empty(), "more replies than commands");
        Ok(Some(outcome))
    }
}

impl RedisReply {
    /// Consumes the replies to one request. Returns `None` if they are incomplete.
    fn next_denial(self, bytes: &mut &[u8]) -> Result<Option<Reply<bool>>> {
        let exceeds = |count: i64, bound: u64| i128::from(count) > bound.into();
        Ok(match self {
            Self::Granted => next_array(bytes)?.map(|reply| reply.map(|[_, granted]| granted == 0)),
            Self::Cell => next_array(bytes)?.map(|reply| reply.map(|[limited, _, _, _, _]| limited != 0)),
            Self::Counted { bound } => next_array(bytes)?.map(|reply| reply.map(|[count, _]| exceeds(count, bound))),
            Self::Incremented { bound } => {
                let replies = next_integer(bytes)?.zip(next_integer(bytes)?);
                replies.map(|(count, expiry)| expiry.and(count).map(|count| exceeds(count, bound)))
            }
        })
    }
}

fn json_outcome(status: &str, body: &[u8], requests: u64, limits: usize) -> Result<Outcome> {
    let count = |finder: &Finder<'_>| finder.find_iter(body).count() as u64;
    let decisions = count(&NOT_DEGRADED);
    let mut outcome = Outcome::decided(decisions, count(&STATUS_429).min(decisions));
    if decisions == requests {
        ensure!(count(&LIMIT_NAME) == requests * limits as u64, "each request must match {limits} limits");
        return Ok(outcome);
    }

    let degraded = count(&DEGRADED);
    let errors = requests.checked_sub(decisions + degraded).context("more results than requests")?;
    outcome.failures.add("degraded", degraded);
    outcome
        .failures
        .add(&if requests > 1 { "error in a batch".to_owned() } else { format!("status {status}") }, errors);
    Ok(outcome)
}

fn frame_outcome(body: &[u8], requests: u64, limits: usize) -> Result<Outcome> {
    let (results, mut outcome) = (frames::read_results(body)?, Outcome::default());
    ensure!(results.len() as u64 == requests, "{} results for {requests} requests", results.len());
    for result in results {
        match result {
            Err(_) => outcome.failures.add("error in a batch", 1),
            Ok(response) if response.degraded => outcome.failures.add("degraded", 1),
            Ok(response) if response.limits.len() == limits => outcome.add_decision(!response.allowed),
            Ok(_) => bail!("each request must match {limits} limits"),
        }
    }
    Ok(outcome)
}

/// A value, or the code of an error reply.
type Reply<T> = Result<T, String>;

/// Consumes an array of integers. Returns `None` if it is incomplete.
fn next_array<const N: usize>(bytes: &mut &[u8]) -> Result<Option<Reply<[i64; N]>>> {
    let Some(header) = next_line(bytes) else { return Ok(None) };
    if let Some(code) = error_code(header) {
        return Ok(Some(Err(code)));
    }
    ensure!(header == [b'*', b'0' + N as u8], "expected an array of {N} integers");

    let mut values = [0; N];
    for value in &mut values {
        let Some(line) = next_line(bytes) else { return Ok(None) };
        *value = integer(line)?;
    }
    Ok(Some(Ok(values)))
}

/// Consumes an integer. Returns `None` if it is incomplete.
fn next_integer(bytes: &mut &[u8]) -> Result<Option<Reply<i64>>> {
    let Some(line) = next_line(bytes) else { return Ok(None) };
    Ok(Some(if let Some(code) = error_code(line) { Err(code) } else { Ok(integer(line)?) }))
}

fn integer(line: &[u8]) -> Result<i64> {
    Ok(str::from_utf8(line.strip_prefix(b":").context("expected an integer")?)?.parse()?)
}

fn error_code(line: &[u8]) -> Option<String> {
    Some(String::from_utf8_lossy(line.strip_prefix(b"-")?).split(' ').next().unwrap_or_default().to_owned())
}

fn next_line<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (line, rest) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')? + 1);
    *bytes = rest;
    Some(line.trim_ascii_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: Format = Format::Json { limits: 1 };
    const REDIS: Format = Format::Redis(RedisReply::Granted);
    const REPLICATED: Format = Format::ReplicatedRedis(RedisReply::Granted);
    const CELL: Format = Format::Redis(RedisReply::Cell);
    const INCR: Format = Format::Redis(RedisReply::Incremented { bound: 10 });
    const ALLOWED: &str = r#"{"allowed":true,"degraded":false,"limits":[{"name":"a"}]}"#;
    const DENIED: &str = r#"{"status":429,"allowed":false,"degraded":false,"limits":[{"name":"a"}]}"#;

    fn http(status: u16, body: &str) -> String {
        format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    }

    fn resp(lines: &str) -> String {
        lines.split(',').flat_map(|line| [line, "\r\n"]).collect()
    }

    /// `expected` has the decisions, the denials and the failures.
    fn check(format: Format, response: &str, requests: u64, expected: (u64, u64, &str)) {
        for length in 0..response.len() {
            assert!(format.outcome(&response.as_bytes()[..length], requests).unwrap().is_none(), "{response}");
        }
        let Outcome { decisions, denials, failures } = format.outcome(response.as_bytes(), requests).unwrap().unwrap();
        assert_eq!((decisions, denials, &*failures.to_string()), expected, "{response}");
    }

    #[test]
    fn denials_are_counted_once_the_response_is_complete() {
        check(JSON, &http(200, ALLOWED), 1, (1, 0, "0"));
        check(JSON, &http(429, DENIED), 1, (1, 1, "0"));
        check(JSON, &http(200, &[DENIED, ALLOWED, DENIED].join(",")), 3, (3, 2, "0"));
        check(Format::Throttlecrab, &http(200, r#"{"allowed":false}"#), 1, (1, 1, "0"));
        check(REDIS, &resp("*2,:0,:1,*2,:1,:0"), 2, (2, 1, "0"));
        check(REPLICATED, &resp("*2,:5,:0,*2,:1,:2"), 1, (1, 1, "0"));
        check(INCR, &resp(":10,:0,:11,:0"), 2, (2, 1, "0"));
        check(Format::ReplicatedRedis(RedisReply::Counted { bound: 10 }), &resp("*2,:11,:5,*2,:1,:2"), 1, (1, 1, "0"));
        check(CELL, &resp("*5,:1,:1,:0,:1,:1"), 1, (1, 1, "0"));
        check(CELL, &resp("*5,:0,:1,:0,:-1,:1"), 1, (1, 0, "0"));
    }

    #[test]
    fn responses_without_a_decision_are_counted_by_kind() {
        check(JSON, &http(503, ALLOWED), 100, (0, 0, "100 × status 503"));
        check(JSON, &http(429, r#"{"status":429}"#), 1, (0, 0, "1 × status 429"));
        check(JSON, &http(429, &DENIED.replace(r#"ded":false"#, r#"ded":true"#)), 1, (0, 0, "1 × degraded"));
        check(JSON, &http(200, &[ALLOWED, r#"{"status":503}"#].join(",")), 2, (1, 0, "1 × error in a batch"));
        check(Format::Completion, &http(429, DENIED), 1, (0, 0, "1 × status 429"));
        check(REDIS, &resp("-ERR unknown command,*2,:1,:1"), 2, (1, 0, "1 × error ERR"));
        check(INCR, &resp(":1,-TRYAGAIN later"), 1, (0, 0, "1 × error TRYAGAIN"));
        check(REPLICATED, &resp("*2,:1,:1,*2,:1,:0"), 1, (0, 0, "1 × not replicated"));
        check(REPLICATED, &resp("*2,:1,:1,-ERR no log"), 1, (0, 0, "1 × error ERR"));
    }

    #[test]
    fn a_malformed_response_or_another_limit_is_an_error() {
        for (format, response) in [
            (JSON, http(200, r#"{"allowed":true,"degraded":false,"limits":[]}"#)),
            (Format::Frame { limits: 1 }, http(200, "\x01")),
            (Format::ForwardAuth, http(200, "")),
            (Format::Throttlecrab, http(200, "{}")),
            (REDIS, resp("+OK")),
            (REDIS, resp("*2,:1,:1,*2")),
        ] {
            assert!(format.outcome(response.as_bytes(), 1).is_err(), "{response}");
        }
    }
}
