//! Parses access log lines in the common and combined formats.
//!
//! ```text
//! 192.0.2.7 - ann [17/May/2015:10:05:03 +0000] "GET /a?b HTTP/1.1" 200 203023 "http://example.com/" "Mozilla/5.0"
//! ```
//!
//! Apache and nginx use the same syntax. Trailing fields, which many configurations add, are ignored.

use tollgate_limiter::ShardTime;

use super::log_address::{self, Sender};
use super::log_time;

/// Maximum number of characters quoted in an error message.
const MAX_QUOTED_CHARS: usize = 40;

/// The raw, still escaped fields of a line. A `-` field is `None`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct LogLine<'a> {
    /// The client's address, or its name.
    pub(super) address: &'a str,
    /// The login.
    pub(super) user: Option<&'a str>,
    /// When the server logged the request; Unix time.
    pub(super) at: ShardTime,
    /// The virtual host.
    pub(super) host: Option<&'a str>,
    pub(super) method: &'a str,
    /// The path and query, in any form that a request line may have it.
    pub(super) target: &'a str,
    /// Three digits.
    pub(super) status: Option<&'a str>,
    /// Combined format only.
    pub(super) referer: Option<&'a str>,
    /// Combined format only.
    pub(super) agent: Option<&'a str>,
}

/// A parse error in one log line.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum LineProblem {
    #[error("empty line")]
    Empty,
    #[error("longer than {0} bytes")]
    TooLong(usize),
    #[error("not UTF-8 text; save the log as UTF-8")]
    NotUtf8,
    #[error("expected an address, two fields and a time in brackets")]
    NoTime,
    #[error("`{0}` is not a time such as 17/May/2015:10:05:03 +0000")]
    BadTime(String),
    #[error("expected a request in quotes after the time")]
    NoRequest,
    #[error("the request `{0}` is not a method and a path")]
    BadRequest(String),
    #[error("`{0}` is not a status and a size")]
    BadStatus(String),
    #[error("the {0} has no closing quote")]
    OpenQuote(&'static str),
    #[error("no client address found in `{0}`; describe the line with --format")]
    BadAddress(String),
    #[error("not a JSON object")]
    NoJson,
    #[error("expected one of the fields {}", .0.join(", "))]
    NoField(&'static [&'static str]),
    #[error("does not match --format at `{0}`")]
    OtherFormat(String),
}

impl<'a> LogLine<'a> {
    /// Parses a line without its line terminator.
    ///
    /// # Errors
    /// Fails if the line is malformed.
    pub(super) fn parse(line: &'a str) -> Result<Self, LineProblem> {
        if line.trim().is_empty() {
            return Err(LineProblem::Empty);
        }
        let (who, at, rest) = split_at_time(line)?;
        let Sender { host, address, login } = parse_sender(who)?;
        let (request, rest) = quoted(rest).ok_or(LineProblem::NoRequest)?;
        let request = request.ok_or(LineProblem::OpenQuote("request"))?;
        let (method, target) = parse_request(request).ok_or_else(|| LineProblem::BadRequest(excerpt(request)))?;
        let (status, rest) = parse_status(rest).ok_or_else(|| LineProblem::BadStatus(excerpt(rest)))?;
        let (referer, rest) = parse_quoted(rest, "referer")?;
        let (agent, _) = parse_quoted(rest, "user agent")?;
        Ok(Self { address, user: present(login), at, host, method, target, status, referer, agent })
    }
}

/// Splits a line at the first valid bracketed timestamp. An earlier ` [` can be part of the login.
fn split_at_time(line: &str) -> Result<(&str, ShardTime, &str), LineProblem> {
    let opened = || line.match_indices(" [").map(|(index, bracket)| (&line[..index], &line[index + bracket.len()..]));
    let timed = opened().find_map(|(who, rest)| {
        let (time, rest) = rest.split_once(']')?;
        Some((who, log_time::parse(time)?, rest))
    });
    timed.ok_or_else(|| match opened().next() {
        Some((_, rest)) => LineProblem::BadTime(excerpt(rest.split(']').next().unwrap_or(rest))),
        None => LineProblem::NoTime,
    })
}

fn parse_sender(fields: &str) -> Result<Sender<'_>, LineProblem> {
    if fields.split_whitespace().count() < 3 {
        return Err(LineProblem::NoTime);
    }
    log_address::sender(fields).ok_or_else(|| LineProblem::BadAddress(excerpt(fields)))
}

/// Parses the method and target of a request line. Accepts a missing version (HTTP/0.9) and unescaped spaces in the
/// target.
pub(super) fn parse_request(request: &str) -> Option<(&str, &str)> {
    let (method, rest) = request.split_once(' ')?;
    let target = match rest.rsplit_once(' ') {
        Some((target, version)) if version.starts_with("HTTP/") => target,
        Some(_) | None => rest,
    };
    let is_method =
        !method.is_empty() && method.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    (is_method && !target.trim().is_empty()).then_some((method, target))
}

/// Parses a status and size such as ` 200 2326`. Returns the status and the rest of the line.
fn parse_status(rest: &str) -> Option<(Option<&str>, &str)> {
    let (status, rest) = rest.strip_prefix(' ')?.split_once(' ')?;
    let (size, rest) = rest.split_at(rest.find(' ').unwrap_or(rest.len()));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_status = status == "-" || (status.len() == 3 && is_number(status));
    let is_size = size == "-" || is_number(size);
    (is_status && is_size).then_some((present(status), rest))
}

/// Parses an optional quoted field. Returns it and the rest of the line.
fn parse_quoted<'a>(rest: &'a str, name: &'static str) -> Result<(Option<&'a str>, &'a str), LineProblem> {
    match quoted(rest) {
        None => Ok((None, rest)),
        Some((Some(field), rest)) => Ok((present(field), rest)),
        Some((None, _)) => Err(LineProblem::OpenQuote(name)),
    }
}

/// Splits off a space and a quoted field. Returns `None` without an opening quote, and a `None` field without a closing
/// quote.
fn quoted(rest: &str) -> Option<(Option<&str>, &str)> {
    let text = rest.strip_prefix(" \"")?;
    let mut is_escaped = false;
    let end = text.bytes().position(|byte| {
        let closes = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        closes
    });
    Some(end.map_or((None, ""), |end| (Some(&text[..end]), &text[end + 1..])))
}

pub(super) fn present(field: &str) -> Option<&str> {
    Some(field).filter(|field| !matches!(*field, "" | "-"))
}

/// Truncates and escapes text for display in a terminal.
pub(super) fn excerpt(text: &str) -> String {
    let shown: String = text.trim().chars().take(MAX_QUOTED_CHARS).flat_map(char::escape_debug).collect();
    if text.trim().chars().count() > MAX_QUOTED_CHARS { shown + "…" } else { shown }
}
