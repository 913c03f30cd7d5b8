//! Recognizes the heads of the calls that [`fast_path`](super::fast_path) serves: forward auth, or a `POST` with a body
//! of known length.

use std::mem::MaybeUninit;
use std::ops::Range;

use httparse::{Header, Request, Status};
use tollgate_auth::Scope;
use tollgate_llm::Operation;

use crate::access::credential_among;
use crate::body::MAX_BYTES;
use crate::browser_policy::{BrowserPolicy, CONSOLE_HEADER};
use crate::conn::checked_heads::has_bare_line_feed;
use crate::conn::fast_forward_auth;
use crate::conn::output::Ending;
use crate::limits::deciding::Format;
use crate::llm::call_paths::{deployment_of, operation_of};
use crate::proxies::FORWARDED_FOR;

/// Maximum header count and head size on the fast path. Hyper serves larger requests.
pub(super) const MAX_HEADERS: usize = 32;
const MAX_HEAD_BYTES: usize = 8 << 10;

/// The route of a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Call {
    Requests(Format),
    AcquireBatch,
    Report,
    Reserve,
    Settle,
    Counters,
    Llm(Operation),
    ForwardAuth,
}

impl Call {
    fn of(path: &str) -> Option<Self> {
        Some(match path {
            "/v1/acquire" => Self::Requests(Format::Single),
            "/v1/acquire_many" => Self::Requests(Format::List),
            "/v1/pipeline" => Self::Requests(Format::Frame),
            "/v1/acquire_batch" => Self::AcquireBatch,
            "/v1/report" => Self::Report,
            "/v1/reserve" => Self::Reserve,
            "/v1/settle" => Self::Settle,
            "/v1/counters" => Self::Counters,
            _ => Self::Llm(operation_of(path)?),
        })
    }

    pub(super) fn scope(self) -> Scope {
        if matches!(self, Self::Llm(_)) { Scope::Llm } else { Scope::Acquire }
    }
}

/// The result of parsing a connection's buffered input.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Received {
    /// An empty or incomplete head.
    Partial,
    /// A request that the fast path can serve.
    Call(Head),
    /// Any other request.
    Other,
}

/// The parsed head of a fast path request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Head {
    pub(super) call: Call,
    /// Byte range of the body, which may not have arrived completely.
    pub(super) body: Range<usize>,
    /// Byte range of the credential.
    pub(super) credential: Option<Range<usize>>,
    /// Byte range of the `X-Forwarded-For` value.
    pub(super) forwarded: Option<Range<usize>>,
    pub(super) ending: Ending,
}

/// Settings that affect which heads the fast path accepts.
#[derive(Clone, Copy)]
pub(super) struct Rules<'a> {
    pub(super) browser_policy: &'a BrowserPolicy,
    /// Whether anonymous access is enabled, which requires a check of `Host`.
    pub(super) is_open: bool,
}

impl Received {
    pub(super) fn parse(bytes: &[u8], rules: Rules<'_>) -> Self {
        if fast_forward_auth::begins(bytes) {
            return match fast_forward_auth::frame(bytes) {
                Some(Status::Complete((body, ending))) => {
                    Self::Call(Head { call: Call::ForwardAuth, body, credential: None, forwarded: None, ending })
                }
                Some(Status::Partial) => Self::Partial,
                None => Self::Other,
            };
        }

        let mut headers = [MaybeUninit::uninit(); MAX_HEADERS];
        let mut request = Request::new(&mut []);
        let head_bytes = match request.parse_with_uninit_headers(bytes, &mut headers) {
            Ok(Status::Complete(head_bytes)) if !has_bare_line_feed(&bytes[..head_bytes]) => head_bytes,
            Ok(Status::Partial) if bytes.len() < MAX_HEAD_BYTES => return Self::Partial,
            Ok(_) | Err(_) => return Self::Other,
        };

        let (Some("POST"), Some(call), Some(1)) = (request.method, request.path.and_then(Call::of), request.version)
        else {
            return Self::Other;
        };

        match body_bytes(request.headers, rules) {
            Some(body_bytes) => {
                let body = head_bytes..head_bytes + body_bytes;
                let forwarded = request.headers.iter().rfind(|header| header.name.eq_ignore_ascii_case(FORWARDED_FOR));
                let forwarded = forwarded.map(|header| place_of(bytes, header.value));
                let credential = credential_among(request.headers.iter().map(|header| (header.name, header.value)));
                let credential = credential.map(|text| place_of(bytes, text.as_bytes()));
                Self::Call(Head { call, body, credential, forwarded, ending: Ending::KeepAlive })
            }
            None => Self::Other,
        }
    }
}

/// Returns whether a request may hold units or a place in a queue while it waits, whichever loop serves it.
pub(super) fn may_wait(head: &[u8]) -> bool {
    let path = head.strip_prefix(b"POST ").and_then(|rest| rest.split(|byte| matches!(byte, b' ' | b'?')).next());
    path.and_then(|path| str::from_utf8(path).ok())
        .is_some_and(|path| path == "/v1/llm/call" || Call::of(path).is_some() || deployment_of(path).is_some())
}

/// Caches a connection's last parsed head. Most clients send identical heads.
#[derive(Default)]
pub(super) struct HeadCache {
    bytes: Vec<u8>,
    /// The head, and the value of [`Rules::is_open`] when it was parsed.
    parsed: Option<(Head, bool)>,
}

impl HeadCache {
    const MAX_BYTES: usize = 1 << 10;

    /// Takes constant time: behind a proxy, the last head holds another client's token.
    fn begins(&self, bytes: &[u8]) -> bool {
        bytes.len() >= self.bytes.len()
            && self.bytes.iter().zip(bytes).fold(0, |differing, (own, other)| differing | (own ^ other)) == 0
    }

    /// Like [`Received::parse`].
    pub(super) fn parse(&mut self, bytes: &[u8], rules: Rules<'_>) -> Received {
        if let Some((head, was_open)) = &self.parsed
            && *was_open == rules.is_open
            && self.begins(bytes)
        {
            return Received::Call(head.clone());
        }
        let received = Received::parse(bytes, rules);

        // Forward auth heads differ by visitor, and their framing depends on the bytes that follow.
        if let Received::Call(head) = &received
            && head.call != Call::ForwardAuth
            && head.body.start <= Self::MAX_BYTES
        {
            bytes[..head.body.start].clone_into(&mut self.bytes);
            self.parsed = Some((head.clone(), rules.is_open));
        }
        received
    }
}

/// Returns the range of the subslice `part` within `bytes`.
fn place_of(bytes: &[u8], part: &[u8]) -> Range<usize> {
    let start = part.as_ptr().addr() - bytes.as_ptr().addr();
    start..start + part.len()
}

/// Returns the body length, or `None` if the headers need handling that the fast path lacks.
fn body_bytes(headers: &[Header<'_>], Rules { browser_policy, is_open }: Rules<'_>) -> Option<usize> {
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
            || is("content-encoding")
            || is("expect")
            || is("upgrade")
            || is("origin")
            || is("sec-fetch-site")
            || is(CONSOLE_HEADER)
            || is("host") && is_open && !browser_policy.know_host(value)
            || is("connection") && !value.eq_ignore_ascii_case(b"keep-alive")
        {
            return None;
        }
    }

    length.filter(|length| *length <= MAX_BYTES && hosts == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(head: &str) -> Received {
        parse_bytes(format!("{}\r\n\r\n{{}}", head.replace('|', "\r\n")).as_bytes())
    }

    fn parse_bytes(bytes: &[u8]) -> Received {
        Received::parse(bytes, Rules { browser_policy: &BrowserPolicy::default(), is_open: true })
    }

    #[test]
    fn calls_with_a_body_of_known_length_are_answered_here() {
        for (head, call, body_bytes) in [
            ("POST /v1/acquire HTTP/1.1|host: localhost:80|content-length: 2", Call::Requests(Format::Single), 2),
            (
                "POST /v1/acquire_many HTTP/1.1|host: localhost|Content-Length: 1048576",
                Call::Requests(Format::List),
                1_048_576,
            ),
            (
                "POST /v1/acquire HTTP/1.1|host: localhost|Connection: Keep-Alive|CONTENT-LENGTH: 0",
                Call::Requests(Format::Single),
                0,
            ),
        ] {
            let head_bytes = head.replace('|', "\r\n").len() + 4;
            let expected = Head {
                call,
                body: head_bytes..head_bytes + body_bytes,
                credential: None,
                forwarded: None,
                ending: Ending::KeepAlive,
            };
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
            "POST /v1/renew HTTP/1.1|host: localhost|content-length: 2",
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

    #[test]
    fn the_cache_changes_no_result() {
        let (mut cache, browser_policy) = (HeadCache::default(), BrowserPolicy::default());
        for (length, is_open) in [(2, false), (2, false), (2, true), (20, false), (2, false)] {
            let head = format!("POST /v1/acquire HTTP/1.1\r\nhost: elsewhere\r\ncontent-length: {length}\r\n\r\n");
            let rules = Rules { browser_policy: &browser_policy, is_open };
            assert_eq!(cache.parse(head.as_bytes(), rules), Received::parse(head.as_bytes(), rules));
        }
    }

    #[test]
    fn a_call_may_wait_whatever_its_query() {
        let heads =
            ["POST /v1/reserve HTTP/1.0", "POST /anthropic/v1/messages?beta=true HTTP/1.1", "GET /v1/limits HTTP/1.1"];
        assert_eq!(heads.map(|head| may_wait(head.as_bytes())), [true, true, false]);
    }
}
