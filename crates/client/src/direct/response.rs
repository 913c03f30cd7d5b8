//! Parses HTTP/1.1 responses (RFC 9112). No I/O.

use std::mem::{MaybeUninit, take};

use bytes::{Buf, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use httparse::{ParserConfig, Status};

use crate::reply::Reply;

/// Maximum number of headers, as in reqwest.
const MAX_HEADERS: usize = 100;

/// Maximum size of a response, including its framing. A decision takes about 200 bytes for each limit.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// A complete response.
pub(super) struct Response {
    pub(super) reply: Reply,
    /// True if the connection can carry another request.
    pub(super) is_reusable: bool,
}

/// Why the received bytes are not a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ParseError {
    #[error("connection closed before message completed")]
    Incomplete,
    #[error("the response is too large")]
    TooLarge,
    #[error("invalid HTTP {0}")]
    Invalid(&'static str),
}

/// The part of the response that comes next.
#[derive(Clone, Copy, Default)]
enum Part {
    /// The status line and the headers.
    #[default]
    Head,
    /// A body of this many bytes.
    Body(usize),
    /// A body that ends with the connection.
    BodyUntilClose,
    /// A chunk, including its size line.
    Chunk,
    /// A trailer, or the empty line that ends a chunked body.
    Trailer,
    /// Nothing: the response is complete.
    End,
}

/// Incremental parser of one response. The method for each part returns the next part, or `None` if it needs more bytes.
#[derive(Default)]
pub(super) struct Parser {
    next: Part,
    unparsed: BytesMut,
    received_bytes: usize,
    status: StatusCode,
    headers: HeaderMap,
    body: BytesMut,
    is_persistent: bool,
}

impl Parser {
    /// Consumes `bytes`, which are empty at the end of the stream. Returns the response once it is complete.
    pub(super) fn feed(&mut self, bytes: &[u8]) -> Result<Option<Response>, ParseError> {
        self.received_bytes += bytes.len();
        if self.received_bytes > MAX_RESPONSE_BYTES {
            return Err(ParseError::TooLarge);
        }
        self.unparsed.extend_from_slice(bytes);

        let is_closed = bytes.is_empty();
        loop {
            let next = match self.next {
                Part::Head => self.head()?,
                Part::Body(length) => self.body(length),
                Part::BodyUntilClose if is_closed => self.body(self.unparsed.len()),
                Part::BodyUntilClose => None,
                Part::Chunk => self.chunk()?,
                Part::Trailer => self.trailer(),
                Part::End => break,
            };
            match next {
                Some(next) => self.next = next,
                None if is_closed => return Err(ParseError::Incomplete),
                None => return Ok(None),
            }
        }

        // Surplus bytes show that the server and the client disagree about where a response ends.
        let is_reusable = self.is_persistent && !is_closed && self.unparsed.is_empty();
        let reply = Reply::new(self.status, take(&mut self.headers), take(&mut self.body).freeze());
        Ok(Some(Response { reply, is_reusable }))
    }

    fn head(&mut self) -> Result<Option<Part>, ParseError> {
        const INVALID: ParseError = ParseError::Invalid("response head");
        let mut fields = [const { MaybeUninit::uninit() }; MAX_HEADERS];
        let mut head = httparse::Response::new(&mut []);
        let parsed = ParserConfig::default().parse_response_with_uninit_headers(&mut head, &self.unparsed, &mut fields);
        let Status::Complete(length) = parsed.map_err(|_| INVALID)? else { return Ok(None) };

        self.status = head.code.and_then(|code| StatusCode::from_u16(code).ok()).ok_or(INVALID)?;
        self.headers = header_map(head.headers).ok_or(INVALID)?;
        let closes = elements(&self.headers, CONNECTION).any(|option| option.eq_ignore_ascii_case(b"close"));
        self.is_persistent = head.version == Some(1) && !closes;
        self.unparsed.advance(length);
        after_head(self.status, &self.headers).map(Some)
    }

    fn body(&mut self, length: usize) -> Option<Part> {
        if self.unparsed.len() < length {
            return None;
        }
        self.body = self.unparsed.split_to(length);
        Some(Part::End)
    }

    fn chunk(&mut self) -> Result<Option<Part>, ParseError> {
        const INVALID: ParseError = ParseError::Invalid("chunk");
        let parsed = httparse::parse_chunk_size(&self.unparsed).map_err(|_| INVALID)?;
        let Status::Complete((start, size)) = parsed else { return Ok(None) };
        if size == 0 {
            self.unparsed.advance(start);
            return Ok(Some(Part::Trailer));
        }

        let end = start + bounded(size)? + b"\r\n".len();
        let Some(chunk) = self.unparsed.get(start..end) else { return Ok(None) };
        self.body.extend_from_slice(chunk.strip_suffix(b"\r\n").ok_or(INVALID)?);
        self.unparsed.advance(end);
        Ok(Some(Part::Chunk))
    }

    fn trailer(&mut self) -> Option<Part> {
        let end = self.unparsed.iter().position(|byte| *byte == b'\n')?;
        let line = self.unparsed.split_to(end + 1);
        Some(if line.trim_ascii().is_empty() { Part::End } else { Part::Trailer })
    }
}

fn header_map(fields: &[httparse::Header<'_>]) -> Option<HeaderMap> {
    let mut headers = HeaderMap::with_capacity(fields.len());
    for field in fields {
        headers.append(HeaderName::try_from(field.name).ok()?, HeaderValue::from_bytes(field.value).ok()?);
    }
    Some(headers)
}

/// The part that follows a head (RFC 9112, section 6.3).
fn after_head(status: StatusCode, headers: &HeaderMap) -> Result<Part, ParseError> {
    match status.as_u16() {
        101 => return Err(ParseError::Invalid("upgrade")),
        100..200 => return Ok(Part::Head),
        204 | 304 => return Ok(Part::End),
        _ => {}
    }
    if let Some(coding) = elements(headers, TRANSFER_ENCODING).last() {
        return Ok(if coding.eq_ignore_ascii_case(b"chunked") { Part::Chunk } else { Part::BodyUntilClose });
    }

    let mut lengths = elements(headers, CONTENT_LENGTH).map(decimal);
    match lengths.next() {
        None => Ok(Part::BodyUntilClose),
        Some(Some(length)) if lengths.all(|other| other == Some(length)) => bounded(length).map(Part::Body),
        Some(_) => Err(ParseError::Invalid("Content-Length")),
    }
}

/// The comma-separated elements of all headers with this name.
fn elements(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

fn decimal(digits: &[u8]) -> Option<u64> {
    str::from_utf8(digits).ok().filter(|text| !text.starts_with('+'))?.parse().ok()
}

fn bounded(length: u64) -> Result<usize, ParseError> {
    usize::try_from(length).ok().filter(|length| *length <= MAX_RESPONSE_BYTES).ok_or(ParseError::TooLarge)
}

#[cfg(test)]
mod tests {
    use super::ParseError::{Incomplete, Invalid, TooLarge};
    use super::*;

    /// Checks the body and the reusability for reads of every size. `|` stands for CRLF.
    fn check(input: &str, expected: Result<(&str, bool), ParseError>) {
        let bytes = input.replace('|', "\r\n").into_bytes();
        for size in 1..=bytes.len() {
            let mut parser = Parser::default();
            let outcome = bytes.chunks(size).chain([&[][..]]).find_map(|read| parser.feed(read).transpose());
            let actual = outcome.expect("the stream ended").map(|done| (done.reply.body.to_vec(), done.is_reusable));
            assert_eq!(actual, expected.map(|(body, is_reusable)| (body.into(), is_reusable)), "{input} by {size}");
        }
    }

    #[test]
    fn every_framing_is_parsed() {
        check("HTTP/1.1 200 OK|Content-Length: 2||ab", Ok(("ab", true)));
        check("HTTP/1.1 200 OK|content-length: 2, 2||ab", Ok(("ab", true)));
        check("HTTP/1.1 103 Hints|content-length: 9||HTTP/1.1 200 OK|content-length: 0||", Ok(("", true)));
        check("HTTP/1.1 204 No Content||", Ok(("", true)));
        check("HTTP/1.1 200 OK|transfer-encoding: Chunked||1;x=y|a|2|bc|0|t: v||", Ok(("abc", true)));
        check("HTTP/1.1 200 OK|connection: x, Close|content-length: 2||ab", Ok(("ab", false)));
        check("HTTP/1.0 200 OK|content-length: 2||ab", Ok(("ab", false)));
        check("HTTP/1.1 200 OK||ab", Ok(("ab", false)));
    }

    #[test]
    fn malformed_and_truncated_responses_are_errors() {
        check("SSH-2.0|", Err(Invalid("response head")));
        check("HTTP/1.1 101 Switching Protocols||", Err(Invalid("upgrade")));
        check("HTTP/1.1 200 OK|content-length: +2||ab", Err(Invalid("Content-Length")));
        check("HTTP/1.1 200 OK|content-length: 1|content-length: 2||ab", Err(Invalid("Content-Length")));
        check("HTTP/1.1 200 OK|transfer-encoding: chunked||1|ab|0||", Err(Invalid("chunk")));
        check("HTTP/1.1 200 OK|transfer-encoding: chunked||1|a|0|", Err(Incomplete));
        check("HTTP/1.1 200 OK|content-length: 3||ab", Err(Incomplete));
    }

    #[test]
    fn the_size_of_a_response_is_bounded() {
        check("HTTP/1.1 200 OK|content-length: 99999999||", Err(TooLarge));
        check("HTTP/1.1 200 OK|transfer-encoding: chunked||ffffffffffffffff|", Err(TooLarge));
        assert_eq!(Parser::default().feed(&vec![b'\n'; MAX_RESPONSE_BYTES + 1]).err(), Some(TooLarge));
    }
}
