//! The calls that a service makes for each request of its own, answered without hyper and axum, which take more time than a decision.
//!
//! Every connection begins here. This loop knows as much of HTTP/1.1 (RFC 9112) as such a call has: a `POST` with a body of known length. At
//! the first request that is anything else, the connection goes to hyper for good, with all that was read of it.
#![expect(clippy::disallowed_types, reason = "a response bears the date of the wall clock")]

use std::io;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::pin::pin;
use std::time::{Duration, SystemTime};

use bytes::{Buf, BytesMut};
use httparse::{Header, Request, Status};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tollgate_auth::Scope;
use tollgate_gateway::{Caller, Gateway, Grant, HeldBytes};

use crate::access::{credential_among, refusal};
use crate::body::MAX_BYTES;
use crate::conn::attended::{attend, given_up};
use crate::conn::checked_heads::has_bare_line_feed;
use crate::conn::shared_stream::SharedStream;
use crate::limits::acquire::{answer_acquire, answer_acquire_many};
use crate::limits::pipeline::answer_frame;
use crate::pages::Pages;
use crate::proxies::{FORWARDED_FOR, TrustedProxies};
use crate::respond::FullResponse;

/// The most headers and bytes that a head has here. Hyper takes longer ones.
const MAX_HEADERS: usize = 32;
const MAX_HEAD_BYTES: usize = 8 << 10;

/// Room for what a read may bring.
const READ_BYTES: usize = 4 << 10;

/// The largest buffer that a connection keeps between two requests, in bytes.
const KEPT_BYTES: usize = 64 << 10;

/// The longest body that is copied behind its head: that of a decision by a few limits.
const MAX_COPIED_BYTES: usize = 1 << 10;

/// Time for a client to close its connection after the last response.
const LINGER: Duration = Duration::from_secs(1);

/// Time for a body to arrive. Of a client that is slower, hyper reads the rest.
const BODY_DEADLINE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Call {
    Acquire,
    AcquireMany,
    Pipeline,
}

impl Call {
    async fn answer(self, gateway: &Gateway, grant: &Grant, body: &[u8]) -> FullResponse {
        match self {
            Self::Acquire => answer_acquire(gateway, grant, body).await,
            // Boxed, so that the future of a single decision stays small.
            Self::AcquireMany => Box::pin(answer_acquire_many(gateway, grant, body)).await,
            Self::Pipeline => Box::pin(answer_frame(gateway, grant, body)).await,
        }
    }
}

/// The kind of the bytes that a connection has received.
#[derive(Debug, Eq, PartialEq)]
enum Received {
    /// A part of a head, or nothing.
    Partial,
    /// A call.
    Call(Head),
    /// Any other request.
    Other,
}

/// Head of a call.
#[derive(Debug, Eq, PartialEq)]
struct Head {
    call: Call,
    /// The body is at these places, and may not all have come.
    body: Range<usize>,
    /// So is the text by which the client wants to be let in.
    credential: Option<Range<usize>>,
    /// And the addresses that proxies have named.
    forwarded: Option<Range<usize>>,
}

/// Rules by which a head is read.
#[derive(Clone, Copy)]
struct Rules<'a> {
    pages: &'a Pages,
    /// Something is open without a token, so the host matters.
    is_open: bool,
}

impl Received {
    fn parse(bytes: &[u8], rules: Rules<'_>) -> Self {
        let mut headers = [MaybeUninit::uninit(); MAX_HEADERS];
        let mut request = Request::new(&mut []);
        let head_bytes = match request.parse_with_uninit_headers(bytes, &mut headers) {
            Ok(Status::Complete(head_bytes)) if !has_bare_line_feed(&bytes[..head_bytes]) => head_bytes,
            Ok(Status::Partial) if bytes.len() < MAX_HEAD_BYTES => return Self::Partial,
            Ok(_) | Err(_) => return Self::Other,
        };

        let call = match (request.method, request.path, request.version) {
            (Some("POST"), Some("/v1/acquire"), Some(1)) => Call::Acquire,
            (Some("POST"), Some("/v1/acquire_many"), Some(1)) => Call::AcquireMany,
            (Some("POST"), Some("/v1/pipeline"), Some(1)) => Call::Pipeline,
            _ => return Self::Other,
        };

        match body_bytes(request.headers, rules) {
            Some(body_bytes) => {
                let body = head_bytes..head_bytes + body_bytes;
                let forwarded = request.headers.iter().rfind(|header| header.name.eq_ignore_ascii_case(FORWARDED_FOR));
                let forwarded = forwarded.map(|header| place_of(bytes, header.value));
                let credential = credential_among(request.headers.iter().map(|header| (header.name, header.value)));
                let credential = credential.map(|text| place_of(bytes, text.as_bytes()));
                Self::Call(Head { call, body, credential, forwarded })
            }
            None => Self::Other,
        }
    }
}

/// Where a part of these bytes is in them.
fn place_of(bytes: &[u8], part: &[u8]) -> Range<usize> {
    let start = part.as_ptr().addr() - bytes.as_ptr().addr();
    start..start + part.len()
}

/// The length of a body that comes as it is; `None` where the headers ask for more than to read it and to answer.
fn body_bytes(headers: &[Header<'_>], Rules { pages, is_open }: Rules<'_>) -> Option<usize> {
    let (mut length, mut hosts) = (None, 0);
    for Header { name, value } in headers {
        let is = |other: &str| name.eq_ignore_ascii_case(other);
        hosts += usize::from(is("host"));
        if is("content-length") {
            let digits = str::from_utf8(value).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))?;
            if length.replace(digits.parse().ok()?).is_some() {
                return None;
            }
        } else if is("transfer-encoding")
            || is("expect")
            || is("upgrade")
            || is("origin")
            || is("sec-fetch-site")
            || is("host") && is_open && !pages.know_host(value)
            || is("connection") && !value.eq_ignore_ascii_case(b"keep-alive")
        {
            return None;
        }
    }

    length.filter(|length| *length <= MAX_BYTES && hosts == 1)
}

/// Answers calls until the client has gone or the node stops, which gives `None`, or until there is another request: then, what was read
/// of it, which still counts against the budget.
///
/// # Errors
/// The connection broke off.
pub(crate) async fn serve<'a>(
    gateway: &'a Gateway,
    (pages, proxies): (&Pages, &TrustedProxies),
    stream: &SharedStream,
    stopping: &watch::Receiver<bool>,
) -> io::Result<Option<(BytesMut, HeldBytes<'a>)>> {
    let mut connection = stream.clone();
    let (mut received, mut head) = (BytesMut::new(), Vec::new());
    let (mut date, mut body_until, mut in_use) = (Date::default(), None, None);
    let mut held = gateway.in_flight().nothing();
    loop {
        // A head is waited for by the rules of all connections, and a body for a moment.
        let rules = Rules { pages, is_open: !gateway.open_scopes().is_empty() };
        let missing_bytes = match Received::parse(&received, rules) {
            Received::Call(Head { call, body, credential, forwarded }) if body.end <= received.len() => {
                let text = |place: Option<Range<usize>>| str::from_utf8(&received[place?]).ok();
                let address = proxies.client(stream.client_address(), text(forwarded));
                let caller = Caller::Client { credential: text(credential), address };
                drop(in_use.take());
                if held.grow_to(body.len()).is_err() {
                    return Ok(Some((received, held)));
                }
                let answer = async {
                    let grant = match gateway.authorize(caller, Scope::Acquire) {
                        Ok(grant) => grant,
                        Err(error) => return refusal(&error),
                    };
                    let answer = call.answer(gateway, &grant, &received[body.clone()]).await;

                    // It may have waited for its turn, and its token may be revoked by now.
                    gateway.confirm(&grant, caller, Scope::Acquire).map_or_else(|error| refusal(&error), |()| answer)
                };

                // The request is under way until its response is written: a node that stops waits for that.
                stream.begin_answer();
                let answer = attend(stream, pin!(answer)).await.unwrap_or_else(|| given_up().into());
                let is_last = *stopping.borrow();
                head.clear();
                write_head(&mut head, &answer, date.now(), is_last);
                send(&mut connection, &mut head, &answer.body).await?;
                if is_last {
                    // Closing with unread requests resets the connection, which drops what is not sent yet (RFC 9112, 9.6).
                    drop(timeout(LINGER, tokio::io::copy(&mut connection, &mut tokio::io::sink())).await);
                    return Ok(None);
                }
                stream.end_answer();

                received.advance(body.end);
                (body_until, held) = (None, gateway.in_flight().nothing());
                if body.end > KEPT_BYTES {
                    received = BytesMut::from(&received[..]);
                }
                continue;
            }
            Received::Call(Head { body, credential, .. }) => {
                // Hyper refuses by the head: nothing more is read of those who may not ask, or for whom there is no memory.
                let credential = credential.and_then(|place| str::from_utf8(&received[place]).ok());
                in_use.get_or_insert_with(|| stream.in_use());
                if held.grow_to(received.len()).is_err() || !gateway.may_open(credential, Scope::Acquire) {
                    return Ok(Some((received, held)));
                }
                Some(body.end - received.len())
            }
            Received::Partial => None,
            Received::Other => return Ok(Some((received, held))),
        };

        received.reserve(missing_bytes.unwrap_or(READ_BYTES).min(received.len().max(KEPT_BYTES)));
        let read = connection.read_buf(&mut received);
        let read = match missing_bytes {
            Some(_) => timeout_at(*body_until.get_or_insert_with(|| Instant::now() + BODY_DEADLINE), read).await,
            None => Ok(read.await),
        };

        match read {
            Ok(Ok(0)) if received.is_empty() => return Ok(None),
            Ok(Ok(0)) | Err(_) => return Ok(Some((received, held))),
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return Err(error),
        }
    }
}

/// Writes a response. A short body is appended to its head, because send(2) costs less than writev(2).
async fn send(connection: &mut SharedStream, head: &mut Vec<u8>, body: &[u8]) -> io::Result<()> {
    if body.len() > MAX_COPIED_BYTES {
        return connection.write_all_buf(&mut Buf::chain(&**head, body)).await;
    }
    head.extend_from_slice(body);
    connection.write_all(head).await
}

/// Appends a response's head as it goes over the wire.
fn write_head(text: &mut Vec<u8>, response: &FullResponse, date: &str, is_last: bool) {
    let FullResponse { status, media_type, headers, body } = response;
    let mut write = |parts: &[&str]| parts.iter().for_each(|part| text.extend_from_slice(part.as_bytes()));
    write(&["HTTP/1.1 ", status.as_str(), " ", status.canonical_reason().unwrap_or_default()]);
    write(&["\r\ncontent-type: ", media_type, "\r\ncontent-length: ", itoa::Buffer::new().format(body.len())]);
    for (name, value) in headers {
        debug_assert!(value.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{name}: {value:?} is no header");
        write(&["\r\n", name, ": ", value]);
    }

    write(&["\r\ndate: ", date, if is_last { "\r\nconnection: close\r\n\r\n" } else { "\r\n\r\n" }]);
}

/// The text of the header `date`, which changes once a second.
#[derive(Default)]
struct Date {
    second: u64,
    text: String,
}

impl Date {
    fn now(&mut self) -> &str {
        let now = SystemTime::now();
        let second = now.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
        if second != self.second || self.text.is_empty() {
            *self = Self { second, text: httpdate::fmt_http_date(now) };
        }
        &self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(head: &str) -> Received {
        parse_bytes(format!("{}\r\n\r\n{{}}", head.replace('|', "\r\n")).as_bytes())
    }

    fn parse_bytes(bytes: &[u8]) -> Received {
        Received::parse(bytes, Rules { pages: &Pages::default(), is_open: true })
    }

    #[test]
    fn calls_with_a_body_of_known_length_are_answered_here() {
        for (head, call, body_bytes) in [
            ("POST /v1/acquire HTTP/1.1|host: localhost:80|content-length: 2", Call::Acquire, 2),
            ("POST /v1/acquire_many HTTP/1.1|host: localhost|Content-Length: 1048576", Call::AcquireMany, 1_048_576),
            ("POST /v1/acquire HTTP/1.1|host: localhost|Connection: Keep-Alive|CONTENT-LENGTH: 0", Call::Acquire, 0),
        ] {
            let head_bytes = head.replace('|', "\r\n").len() + 4;
            let expected = Head { call, body: head_bytes..head_bytes + body_bytes, credential: None, forwarded: None };
            assert_eq!(parse(head), Received::Call(expected), "{head}");
        }
    }

    #[test]
    fn a_token_is_found_where_it_lies() {
        for (headers, expected) in [
            ("authorization: Bearer tg_1", Some("tg_1")),
            ("authorization: Bearer sk-1|x-api-key: tg_1|api-key: tg_2", Some("tg_1")),
            ("api-key: sk-1", Some("sk-1")),
            ("cookie: tg_1", None),
        ] {
            let text = format!("POST /v1/acquire HTTP/1.1|host: localhost|{headers}|content-length: 2||{{}}")
                .replace('|', "\r\n");
            let Received::Call(Head { credential, .. }) = parse_bytes(text.as_bytes()) else { panic!("{text}") };
            assert_eq!(credential.map(|place| &text[place]), expected, "{headers}");
        }
    }

    #[test]
    fn every_other_request_goes_to_hyper() {
        for head in [
            "GET /v1/acquire HTTP/1.1|host: localhost|content-length: 2",
            "POST /v1/acquire?a HTTP/1.1|host: localhost|content-length: 2",
            "POST /v1/reserve HTTP/1.1|host: localhost|content-length: 2",
            "POST /v1/acquire HTTP/1.0|host: localhost|content-length: 2",
            "POST /v1/acquire HTTP/1.1|host: localhost",
            "POST /v1/acquire HTTP/1.1|host: localhost\ncontent-length: 2",
            "POST /v1/acquire HTTP/1.1|host: localhost|content-length: 2|content-length: 2",
            "POST /v1/acquire HTTP/1.1|host: localhost|content-length: +2",
            "POST /v1/acquire HTTP/1.1|host: localhost|content-length: 2, 2",
            "POST /v1/acquire HTTP/1.1|host: localhost|content-length:",
            "POST /v1/acquire HTTP/1.1|host: localhost|content-length: 1048577",
            "POST /v1/acquire HTTP/1.1|host: localhost|content-length: 99999999999999999999999",
            "POST /v1/acquire HTTP/1.1|host: localhost|transfer-encoding: chunked|content-length: 2",
            "POST /v1/acquire HTTP/1.1|host: localhost|content-length: 2|expect: 100-continue",
            "POST /v1/acquire HTTP/1.1|host: localhost|content-length: 2|connection: close",
            "POST /v1/acquire HTTP/1.1|host: localhost|content-length: 2|upgrade: h2c",
            "POST /v1/acquire HTTP/1.1|content-length: 2|host: elsewhere",
            "POST /v1/acquire HTTP/1.1|host: localhost|content-length: 2|origin: http://localhost",
            "POST /v1/acquire HTTP/1.1|host: localhost|content-length: 2|sec-fetch-site: none",
            "POST /v1/acquire HTTP/1.1|host: localhost|no header",
            "POST /v1/acquire HTTP/1.1|content-length: 2",
            "POST /v1/acquire HTTP/1.1|host: localhost|host: localhost|content-length: 2",
            "PRI * HTTP/2.0",
            "\u{1}\u{3}",
            &format!("POST /v1/acquire HTTP/1.1|host: localhost{}|content-length: 2", "|a: b".repeat(MAX_HEADERS)),
        ] {
            assert_eq!(parse(head), Received::Other, "{head}");
        }
        assert_eq!(parse_bytes(b"POST /v1/acquire HTTP/1.1\r\na: "), Received::Partial);
        assert_eq!(parse_bytes(format!("POST /{}", "a".repeat(MAX_HEAD_BYTES)).as_bytes()), Received::Other);
        assert_eq!(parse_bytes(b""), Received::Partial);
    }
}
