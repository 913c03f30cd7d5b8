//! Writes the responses of the fast path.
#![expect(clippy::disallowed_types, reason = "a response bears the date of the wall clock")]

use std::io;
use std::time::{Duration, SystemTime};

use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::future::poll_immediate;
use futures::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::conn::protocol::HSTS;
use crate::render::Renderer;
use crate::respond::FullResponse;

/// Responses are collected up to this size. A longer body is not copied, and its buffer is not kept.
const MAX_COPIED_BYTES: usize = 8 << 10;

/// Time for a client to close its connection after the last response.
const LINGER: Duration = Duration::from_secs(1);

/// The plain text of a connection.
pub(crate) trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// A streamed body. An error is its last event.
pub(super) type Events = BoxStream<'static, Result<Bytes, Bytes>>;

/// A connection, and the responses that wait for its next write.
pub(super) struct Output<'a> {
    is_secure: bool,
    pub(super) wire: &'a mut dyn Wire,
    unsent: Vec<u8>,
    date: Date,
}

impl<'a> Output<'a> {
    pub(super) fn new(wire: &'a mut dyn Wire, is_secure: bool) -> Self {
        Self { is_secure, wire, unsent: Vec::new(), date: Date::default() }
    }

    pub(super) fn push_head(&mut self, response: &FullResponse, is_chunked: bool, is_last: bool) {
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
        if is_chunked {
            write("\r\ntransfer-encoding: chunked");
        } else {
            write("\r\ncontent-length: ");
            write(itoa::Buffer::new().format(body.len()));
        }
        write(headers);
        if self.is_secure {
            write("\r\nstrict-transport-security: ");
            write(HSTS);
        }
        write("\r\ndate: ");
        write(self.date.now());
        if is_last {
            write("\r\nconnection: close");
        }
        write("\r\n\r\n");
    }

    /// Writes a chunked body. Events that are ready together share a write.
    pub(super) async fn push_events(&mut self, mut events: Events) -> io::Result<()> {
        loop {
            let next = match poll_immediate(events.next()).await {
                Some(next) => next,
                None => {
                    self.flush().await?;
                    events.next().await
                }
            };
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
        }
        Ok(())
    }

    async fn push(&mut self, body: &[u8]) -> io::Result<()> {
        if self.unsent.len() + body.len() <= MAX_COPIED_BYTES {
            self.unsent.extend_from_slice(body);
        } else {
            (&mut self.wire).write_all_buf(&mut Buf::chain(&*self.unsent, body)).await?;
            self.unsent.clear();
            self.unsent.shrink_to(2 * MAX_COPIED_BYTES);
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> io::Result<()> {
        self.wire.write_all(&self.unsent).await?;
        self.unsent.clear();
        self.wire.flush().await
    }

    /// Closing with unread requests resets the connection, which drops what is not sent yet (RFC 9112, 9.6).
    pub(super) async fn linger(&mut self) -> io::Result<()> {
        self.flush().await?;
        drop(timeout(LINGER, tokio::io::copy(self.wire, &mut tokio::io::sink())).await);
        Ok(())
    }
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
