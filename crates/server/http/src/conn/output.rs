//! Writes the responses of the fast path.
#![expect(clippy::disallowed_types, reason = "a response bears the date of the wall clock")]

use std::cell::Cell;
use std::io;
use std::time::{Duration, SystemTime};

use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tollgate_listener::SharedStream;
use tollgate_llm_proxy::ResponseBody;

use crate::conn::cancelling_service::GRACE;
use crate::conn::protocol::HSTS;
use crate::render::Renderer;
use crate::respond::FullResponse;

/// Maximum size of the write buffer. A larger body is written directly, and its buffer is freed.
const MAX_COPIED_BYTES: usize = 8 << 10;

/// Time for a client to close its connection after the last response.
pub(super) const LINGER: Duration = Duration::from_secs(1);

thread_local! {
    /// The empty write buffer that this thread flushed last, which is likely still in the CPU cache.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A connection's byte stream, after any TLS decryption.
pub(crate) trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// The body of a response, if it is not the one in the renderer.
pub(super) type OtherBody = Option<ResponseBody>;

/// What happens to a connection after a response.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Ending {
    /// It serves the next request.
    KeepAlive,
    /// It closes at the client's request.
    Close,
    /// It closes, but the client may still be sending.
    Linger,
}

/// A buffered response writer for one connection.
pub(super) struct Output<'a> {
    is_secure: bool,
    pub(super) wire: &'a mut dyn Wire,
    unsent: Vec<u8>,
    /// Bytes of later requests that [`Output::flush_and_watch`] has read.
    pub(super) read_ahead: Vec<u8>,
    date: Date,
}

impl<'a> Output<'a> {
    pub(super) fn new(wire: &'a mut dyn Wire, is_secure: bool) -> Self {
        Self { is_secure, wire, unsent: Vec::new(), read_ahead: Vec::new(), date: Date::default() }
    }

    pub(super) fn push_head(&mut self, response: &FullResponse, other: &OtherBody, ending: Ending) {
        self.borrow_buffer();
        let FullResponse { status, media_type, headers, body } = response;
        let mut write = |text: &str| self.unsent.extend_from_slice(text.as_bytes());
        if *status == 200 {
            write("HTTP/1.1 200 OK");
        } else {
            ["HTTP/1.1 ", status.as_str(), " ", status.canonical_reason().unwrap_or_default()]
                .into_iter()
                .for_each(&mut write);
        }
        write("\r\ncontent-type: ");
        write(media_type);
        if let Some(ResponseBody::Events(_)) = other {
            write("\r\ntransfer-encoding: chunked");
        } else {
            let length = if let Some(ResponseBody::Whole(other)) = other { other.len() } else { body.len() };
            write("\r\ncontent-length: ");
            write(itoa::Buffer::new().format(length));
        }
        write(headers);
        if self.is_secure {
            write("\r\nstrict-transport-security: ");
            write(HSTS);
        }
        write("\r\ndate: ");
        write(self.date.now());
        if ending != Ending::KeepAlive {
            write("\r\nconnection: close");
        }
        write("\r\n\r\n");
    }

    /// Writes a chunked body. Events that are ready together share a write.
    pub(super) async fn push_events(&mut self, mut events: BoxStream<'_, Result<Bytes, Bytes>>) -> io::Result<()> {
        loop {
            // The provider's task passes on one event at a time. Yielding to it lets a burst share a write.
            let flushing = async {
                tokio::task::yield_now().await;
                self.flush_and_watch().await
            };
            let next = tokio::select! {
                biased;
                next = events.next() => next,
                closed = flushing => return closed.and(Err(io::ErrorKind::ConnectionAborted.into())),
            };
            self.borrow_buffer();
            let Some(Ok(chunk) | Err(chunk)) = next else { break };

            // An empty chunk would end the body.
            if !chunk.is_empty() {
                io::Write::write_fmt(&mut self.unsent, format_args!("{:x}\r\n", chunk.len()))?;
                self.push(&chunk).await?;
                self.unsent.extend_from_slice(b"\r\n");
            }
        }
        self.unsent.extend_from_slice(b"0\r\n\r\n");
        Ok(())
    }

    pub(super) async fn push_body(&mut self, renderer: &mut Renderer) -> io::Result<()> {
        let body = &renderer.response.body;
        self.push(body).await?;

        if body.capacity() > MAX_COPIED_BYTES {
            *renderer = Renderer::default();
        } else {
            renderer.return_buffers();
        }
        Ok(())
    }

    pub(super) async fn push(&mut self, body: &[u8]) -> io::Result<()> {
        if self.unsent.len() + body.len() <= MAX_COPIED_BYTES {
            self.unsent.extend_from_slice(body);
        } else {
            (&mut self.wire).write_all_buf(&mut Buf::chain(&*self.unsent, body)).await?;
            self.unsent.clear();
            self.unsent.shrink_to(2 * MAX_COPIED_BYTES);
        }
        Ok(())
    }

    /// Flushes, and then waits until the client ends its TLS session, which the socket does not show. It is cancel-safe.
    pub(super) async fn flush_and_watch(&mut self) -> io::Result<()> {
        self.flush().await?;
        while self.is_secure && self.read_ahead.len() < MAX_COPIED_BYTES {
            if (&mut self.wire).read_buf(&mut self.read_ahead).await.unwrap_or(0) == 0 {
                Box::pin(tokio::time::sleep(GRACE)).await;
                return Ok(());
            }
        }
        std::future::pending().await
    }

    /// Writes all buffered responses. This method is cancel-safe.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        while !self.unsent.is_empty() {
            match self.wire.write(&self.unsent).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => drop(self.unsent.drain(..written)),
            }
        }
        if self.unsent.capacity() > 0 {
            SPARE.set(std::mem::take(&mut self.unsent));
        }
        self.wire.flush().await
    }

    fn borrow_buffer(&mut self) {
        if self.unsent.capacity() == 0 {
            self.unsent = SPARE.take();
        }
    }
}

/// Ends the output, and discards input until the client closes. Closing with unread input would reset the connection,
/// and the client could lose the last response (RFC 9112, 9.6).
pub(super) async fn linger(wire: &mut dyn Wire, socket: &SharedStream) {
    let discard = async {
        wire.shutdown().await?;
        socket.close_output();
        tokio::io::copy(wire, &mut tokio::io::sink()).await
    };
    drop(Box::pin(timeout(LINGER, discard)).await);
}

/// Caches the value of the `Date` header, which changes once a second.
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

    #[tokio::test]
    async fn a_flush_that_is_cancelled_at_a_full_socket_sends_each_byte_once() {
        let (mut server, mut client) = tokio::io::duplex(4);
        let mut output = Output::new(&mut server, false);
        output.push(b"0123456789").await.unwrap();

        let mut received = Vec::new();
        for is_last in [false, false, true] {
            assert_eq!(futures::FutureExt::now_or_never(output.flush()).is_some(), is_last);
            client.read_buf(&mut received).await.unwrap();
        }
        assert_eq!(received, b"0123456789");
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_of_events_shares_a_write_that_does_not_wait_for_the_next_event() {
        let (mut server, mut client) = tokio::io::duplex(64);
        let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
        let events = futures::stream::poll_fn(move |context| receiver.poll_recv(context)).boxed();
        tokio::spawn(async move { Output::new(&mut server, false).push_events(events).await });
        let first_write = tokio::spawn(async move {
            let mut received = Vec::new();
            client.read_buf(&mut received).await.map(|_| received)
        });
        tokio::spawn(async move {
            for event in ["a", "b", "c"] {
                sender.send(Ok(Bytes::from(event))).await.unwrap();
            }
            sender.closed().await;
        });

        let received = timeout(Duration::from_millis(1), first_write).await.unwrap().unwrap().unwrap();
        assert_eq!(received, b"1\r\na\r\n1\r\nb\r\n1\r\nc\r\n");
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_a_tls_session_aborts_a_silent_stream() {
        let (mut server, mut client) = tokio::io::duplex(64);
        client.write_all(b"GET").await.unwrap();
        client.shutdown().await.unwrap();

        let mut output = Output::new(&mut server, true);
        let ended = timeout(2 * GRACE, output.push_events(futures::stream::pending().boxed())).await.unwrap();
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
        assert_eq!(output.read_ahead, b"GET");
    }
}
