//! Finds where each HTTP/1 request ends, so that hyper never reads into the next one.
//!
//! The fast path needs this to get a connection back. Hyper reads ahead, and parses the next head as soon as it has
//! responded. It cannot pause between two requests: its only way to stop also sends `Connection: close`. This module
//! therefore reports EOF to hyper before a head that the fast path serves.
//!
//! Both must then agree on where a request ends, as must a reverse proxy. A head is rejected here if it leaves that in
//! doubt, or if it does not fit in memory. Hyper alone would accept a bare LF as a line ending (RFC 9112, 2.2), and a body
//! with two framings. Such a head is replaced with a request that names the defect, so that the router responds in request
//! order. Hyper validates everything else, such as the target.

use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use axum::http::{HeaderMap, StatusCode};
use bytes::{Buf, BytesMut};
use httparse::{Request, Status};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tollgate_api::Problem;
use tollgate_api_service::{FREE_BYTES, HeldBytes, MemoryPool};

use crate::body::OVERHEAD_BYTES;
use crate::respond::problem;

/// Maximum size of hyper's connection buffer, and thus of a request head. The default of 400 KiB adds up to gigabytes.
pub(crate) const BUFFER_BYTES: usize = 80 << 10;

/// Hyper's bound.
const MAX_HEADERS: usize = 100;

/// Buffer capacity to reserve for each read.
const READ_BYTES: usize = 4 << 10;

/// The most that hyper gets in one read. It doubles its buffer after a read fills it, and keeps it while a client stalls.
const PASSED_BYTES: usize = (16 << 10) - 1;

/// The header that names a defect. A client that forges it only gets its own request rejected.
const DEFECT_HEADER: &str = "tollgate-malformed";

/// The way in which a head is malformed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Defect {
    Syntax,
    BareLineFeed,
    Length,
    LargeHead,
    MemoryExhausted,
}

const DEFECTS: [(Defect, StatusCode, &str); 5] = [
    (Defect::Syntax, StatusCode::BAD_REQUEST, "the request line or a header is malformed"),
    (Defect::BareLineFeed, StatusCode::BAD_REQUEST, "the request line or a header ends with LF instead of CRLF"),
    (
        Defect::Length,
        StatusCode::BAD_REQUEST,
        "a body needs either one Content-Length or, in HTTP/1.1, `Transfer-Encoding: chunked`",
    ),
    (Defect::LargeHead, StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "the request head exceeds 100 headers or 80 KiB"),
    (
        Defect::MemoryExhausted,
        StatusCode::SERVICE_UNAVAILABLE,
        "overloaded: the request head does not fit connections.max_in_flight_mb",
    ),
];

/// Returns the error for a synthetic request that replaced a malformed one.
pub(crate) fn defect(headers: &HeaderMap) -> Option<Problem> {
    let number: u8 = headers.get(DEFECT_HEADER)?.to_str().ok()?.parse().ok()?;
    DEFECTS.iter().find(|(defect, ..)| *defect as u8 == number).map(|(_, status, detail)| problem(*status, *detail))
}

/// The part of a request that comes next (RFC 9112, 6.3 and 7.1).
#[derive(Clone, Copy, Debug)]
enum Part {
    Head,
    Chunk,
    Trailers,
}

/// The number of bytes that hyper may read, and the part that follows them.
type Cleared = (u64, Part);

/// Passes all remaining input through, because hyper will close the connection.
const THE_REST: Cleared = (u64::MAX, Part::Head);

/// The input that hyper has left.
pub(crate) enum Rest<R> {
    /// Bytes that begin with a head that matches [`CheckedHeads::until`].
    Next(BytesMut),
    /// Part of a request, so the client may still be sending on this stream.
    Unread(R),
    Nothing,
}

/// Recognizes a head that hyper does not serve.
type HeadFilter<'a> = &'a (dyn Fn(&[u8]) -> bool + Sync);

/// A stream wrapper that passes the input to hyper one request at a time.
pub(crate) struct CheckedHeads<'a, R> {
    wire: R,
    received: BytesMut,
    /// Memory held for the bytes received before the handover. Released once hyper has read them.
    held: Option<HeldBytes<'a>>,
    /// Memory held for the largest head so far, because hyper keeps the buffer that held it.
    held_for_head: Option<HeldBytes<'a>>,
    cleared: Cleared,
    /// Length of the incomplete next part at the last check.
    seen: usize,
    ends_at: HeadFilter<'a>,
    has_begun: bool,
    /// `received` begins with a head that `ends_at` has recognized.
    has_ended: bool,
}

impl<'a, R> CheckedHeads<'a, R> {
    /// Wraps a connection. `received` holds the bytes already read of the next request.
    pub(crate) fn new(received: BytesMut, held: Option<HeldBytes<'a>>, wire: R) -> Self {
        Self {
            wire,
            received,
            held,
            held_for_head: None,
            cleared: (0, Part::Head),
            seen: 0,
            ends_at: &|_| false,
            has_begun: false,
            has_ended: false,
        }
    }

    /// Charges large heads to `pool`.
    pub(crate) fn within(self, pool: &'a MemoryPool) -> Self {
        Self { held_for_head: Some(pool.nothing()), ..self }
    }

    /// Reports EOF to hyper before the next head that matches `ends_at`. The first head is exempt.
    pub(crate) fn until(self, ends_at: HeadFilter<'a>) -> Self {
        Self { ends_at, ..self }
    }

    /// Returns the state of the input after hyper has stopped reading.
    pub(crate) fn into_rest(self) -> Rest<R> {
        match self.cleared {
            _ if self.has_ended => Rest::Next(self.received),
            (0, Part::Head) if self.received.is_empty() => Rest::Nothing,
            _ => Rest::Unread(self.wire),
        }
    }

    /// Replaces the buffered head with a request that names its defect.
    fn reject(&mut self, defect: Defect) -> Cleared {
        let head = format!("GET / HTTP/1.1\r\n{DEFECT_HEADER}: {}\r\nconnection: close\r\n\r\n", defect as u8);
        self.received = head.as_str().into();
        THE_REST
    }

    /// Validates the next part, and charges a large one twice, because buffers double.
    fn admit(&mut self) -> io::Result<Option<Cleared>> {
        let (checked, is_head) = (self.check()?, matches!(self.cleared.1, Part::Head));
        let bytes = match checked {
            None => self.received.len(),
            Some(_) if is_head && self.received.len() > FREE_BYTES => {
                memchr::memmem::find(&self.received, b"\r\n\r\n").unwrap_or(0)
            }
            Some(_) => 0,
        };
        match self
            .held_for_head
            .as_mut()
            .filter(|_| bytes > FREE_BYTES)
            .map(|held| held.grow_to(2 * bytes + OVERHEAD_BYTES))
        {
            Some(Err(_)) if is_head => Ok(Some(self.reject(Defect::MemoryExhausted))),
            Some(Err(error)) => Err(io::Error::other(error)),
            Some(Ok(())) | None => Ok(checked),
        }
    }

    /// Validates the next part. Returns `None` if it is incomplete.
    fn check(&mut self) -> io::Result<Option<Cleared>> {
        // Every part ends with a newline. Wait for one, to avoid reparsing slow input after each byte.
        let is_too_long = self.received.len() >= BUFFER_BYTES;
        let seen = std::mem::replace(&mut self.seen, self.received.len());
        if seen > 0 && !is_too_long && !self.received[seen..].contains(&b'\n') {
            return Ok(None);
        }

        let checked = match self.cleared.1 {
            Part::Head => check_head(&self.received).unwrap_or_else(|defect| Some(self.reject(defect))),
            Part::Chunk => match httparse::parse_chunk_size(&self.received) {
                Ok(Status::Partial) => None,
                Ok(Status::Complete((line, 0))) => Some((line as u64, Part::Trailers)),
                Ok(Status::Complete((line, size))) => Some((size.saturating_add(line as u64 + 2), Part::Chunk)),
                Err(_) => return Err(io::Error::new(io::ErrorKind::InvalidData, "the size of a chunk is malformed")),
            },
            Part::Trailers => {
                let end = memchr::memchr(b'\n', &self.received);
                end.map(|end| (end as u64 + 1, if end == 1 { Part::Head } else { Part::Trailers }))
            }
        };
        let line_end = memchr::memchr(b'\n', &self.received).filter(|_| !matches!(self.cleared.1, Part::Head));
        if line_end.is_some_and(|end| has_bare_line_feed(&self.received[..=end])) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a line of a chunked body ends with a bare LF"));
        }
        if checked.is_none() && is_too_long {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a line of a chunked body is too long"));
        }
        Ok(checked)
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for CheckedHeads<'_, R> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if this.has_ended {
                return Poll::Ready(Ok(()));
            }
            if this.cleared.0 == 0
                && let Some(cleared) = this.admit()?
            {
                let is_later_head =
                    std::mem::replace(&mut this.has_begun, true) && matches!(this.cleared.1, Part::Head);
                this.has_ended = is_later_head && (this.ends_at)(&this.received);
                (this.cleared, this.seen) = (cleared, 0);
                continue;
            }
            let wanted = this.cleared.0.min(buffer.remaining().min(PASSED_BYTES) as u64) as usize;
            if this.cleared.0 > 0 && !this.received.is_empty() {
                let bytes = wanted.min(this.received.len());
                buffer.put_slice(&this.received[..bytes]);
                this.received.advance(bytes);
                this.cleared.0 -= bytes as u64;

                // Free the buffer, which a large body may have grown.
                if this.received.is_empty() {
                    (this.received, this.held) = (BytesMut::new(), None);
                }
                return Poll::Ready(Ok(()));
            }

            this.received.reserve(wanted.max(READ_BYTES));
            let read = pin!(this.wire.read_buf(&mut this.received)).poll(cx);
            if this.received.is_empty() {
                this.received = BytesMut::new();
            }
            if ready!(read)? == 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for CheckedHeads<'_, W> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.wire).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.wire).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.wire.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.wire).poll_flush(cx)
    }

    /// Only flushes, because the fast path may continue to use the connection.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

/// Returns whether any line ends with LF instead of CRLF.
pub(crate) fn has_bare_line_feed(head: &[u8]) -> bool {
    memchr::memchr_iter(b'\n', head).any(|at| !head[..at].ends_with(b"\r"))
}

fn check_head(bytes: &[u8]) -> Result<Option<Cleared>, Defect> {
    let mut headers = [MaybeUninit::uninit(); MAX_HEADERS];
    let mut request = Request::new(&mut []);
    let head_bytes = match request.parse_with_uninit_headers(&bytes[..bytes.len().min(BUFFER_BYTES)], &mut headers) {
        Ok(Status::Complete(head_bytes)) => head_bytes,
        Ok(Status::Partial) if bytes.len() < BUFFER_BYTES => return Ok(None),
        Ok(Status::Partial) | Err(httparse::Error::TooManyHeaders) => return Err(Defect::LargeHead),
        Err(_) => return Err(Defect::Syntax),
    };

    if has_bare_line_feed(&bytes[..head_bytes]) {
        return Err(Defect::BareLineFeed);
    }
    let (body_bytes, next) = body(&request).ok_or(Defect::Length)?;
    Ok(Some((head_bytes as u64 + body_bytes, next)))
}

/// Determines the body's framing from the head. Returns `None` if it is ambiguous or invalid.
fn body(request: &Request<'_, '_>) -> Option<Cleared> {
    let values = |name| {
        request.headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value)
    };
    let mut lengths = values("content-length");
    match (lengths.next(), values("transfer-encoding").next_back()) {
        (None, None) => Some((0, Part::Head)),
        (Some(length), None) if length.iter().all(u8::is_ascii_digit) && lengths.all(|other| other == length) => {
            Some((str::from_utf8(length).ok()?.parse::<i64>().ok()?.unsigned_abs(), Part::Head))
        }
        (None, Some(codings)) if request.version == Some(1) && codings.is_ascii() => {
            let last = codings.rsplit(|byte| *byte == b',').next()?;
            last.trim_ascii().eq_ignore_ascii_case(b"chunked").then_some((0, Part::Chunk))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests whose bodies hold what would be malformed in a head.
    const SOUND: &str = "GET / HTTP/1.1\r\n\r\nPUT / HTTP/1.1\r\ncontent-length: 3\r\n\r\n\n\n\n\
        PUT / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n2;a\r\n\n\n\r\n0\r\na: b\r\n\r\n";

    #[tokio::test]
    async fn nothing_is_read_behind_a_chunk_that_hyper_might_count_otherwise() {
        let long = format!("1{}", " ".repeat(3 * BUFFER_BYTES));
        for (size, trailer) in [("00000000000000001", ""), (&long, ""), ("1;a\n", ""), ("1", "\n\r\n"), ("1", "a: b\n")]
        {
            let sent = format!("PUT / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n{size}\r\na\r\n0\r\n{trailer}\r\n");
            assert!(
                CheckedHeads::new(BytesMut::new(), None, sent.as_bytes()).read_to_end(&mut Vec::new()).await.is_err()
            );
        }
    }

    #[tokio::test]
    async fn a_malformed_head_is_replaced_behind_sound_requests_however_they_are_cut() {
        for (head, defect) in [
            ("GET / HTTP/1.1\nhost: a".to_owned(), Defect::BareLineFeed),
            ("GET / HTTP/1.1\r\nhost : a".to_owned(), Defect::Syntax),
            ("PUT / HTTP/1.1\r\ncontent-length: +1".to_owned(), Defect::Length),
            ("PUT / HTTP/1.1\r\ncontent-length: 1\r\ncontent-length: 2".to_owned(), Defect::Length),
            ("PUT / HTTP/1.1\r\ncontent-length: 1\r\ntransfer-encoding: chunked".to_owned(), Defect::Length),
            ("PUT / HTTP/1.1\r\ntransfer-encoding: chunked, gzip".to_owned(), Defect::Length),
            ("PUT / HTTP/1.1\r\ntransfer-encoding: \u{ff}, chunked".to_owned(), Defect::Length),
            ("PUT / HTTP/1.0\r\ntransfer-encoding: chunked".to_owned(), Defect::Length),
            (format!("GET / HTTP/1.1{}", "\r\na: b".repeat(101)), Defect::LargeHead),
        ] {
            let sent = format!("{SOUND}{head}\r\n\r\n");
            for cut in 0..sent.len() {
                let (first, rest) = sent.as_bytes().split_at(cut);
                let mut read = String::new();
                CheckedHeads::new(first.into(), None, rest)
                    .read_to_string(&mut read)
                    .await
                    .expect("memory can be read");
                let expected = format!("{SOUND}GET / HTTP/1.1\r\n{DEFECT_HEADER}: {}\r\n", defect as u8);
                assert!(read.starts_with(&expected), "{head:?} cut at {cut}: {read:?}");
            }
        }
    }

    #[tokio::test]
    async fn it_ends_before_a_recognized_head_unless_that_is_the_first() {
        let (fast, mut read) = ("POST / HTTP/1.1\r\n\r\n", String::new());
        let sent = [fast, SOUND, fast, SOUND].concat();
        let mut heads =
            CheckedHeads::new(BytesMut::new(), None, sent.as_bytes()).until(&|head| head.starts_with(b"POST"));
        heads.read_to_string(&mut read).await.expect("all are sound");
        assert_eq!(read, [fast, SOUND].concat());
        assert!(matches!(heads.into_rest(), Rest::Next(rest) if rest == read));
    }

    #[tokio::test]
    async fn a_large_head_is_charged_whether_or_not_it_is_complete() {
        for (bytes, end, pool, is_rejected) in [
            (16_000, "\r\n\r\n", 0, false),
            (60_000, "\r\n\r\n", 200_000, false),
            (60_000, "\r\n\r\n", 150_000, true),
            (60_000, "", 150_000, true),
        ] {
            let (sent, pool) = (format!("GET / HTTP/1.1\r\na: {}{end}", "b".repeat(bytes)), MemoryPool::new(pool));
            let mut passed = String::new();
            CheckedHeads::new(BytesMut::new(), None, sent.as_bytes())
                .within(&pool)
                .read_to_string(&mut passed)
                .await
                .unwrap();
            assert_eq!(passed.contains(DEFECT_HEADER), is_rejected, "{bytes} {end:?}");
        }
    }
}
