//! Serves the calls that a service makes for each of its own requests, without hyper and axum, which take longer than a decision.
//!
//! Every HTTP/1 connection begins here, with or without TLS. At the first request that is anything else, hyper takes over the
//! connection, with all that was read of it. The responses to the requests of one read go out in one write.
#![expect(clippy::disallowed_types, reason = "a response bears the date of the wall clock")]

use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::extract::{Extension, State};
use bytes::{Buf, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::poll_immediate;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tollgate_auth::Scope;
use tollgate_gateway::{Caller, Gateway, Grant, HeldBytes};
use tollgate_node::acting_for;

use crate::access::refusal;
use crate::body::Raw;
use crate::conn::attended::{attend, given_up};
use crate::conn::fast_head::{Call, Head, Received, Rules};
use crate::conn::shared_stream::SharedStream;
use crate::limits::acquire::answer;
use crate::limits::batches;
use crate::limits::deciding::Exchange;
use crate::pages::Pages;
use crate::proxies::TrustedProxies;
use crate::render::Renderer;
use crate::respond::FullResponse;

/// Room for what a read may bring.
const READ_BYTES: usize = 4 << 10;

/// The largest buffer that a connection keeps between two requests, in bytes.
const KEPT_BYTES: usize = 64 << 10;

/// Responses are collected up to this size. A longer body is not copied, and its buffer is not kept.
const MAX_COPIED_BYTES: usize = 8 << 10;

/// Time for a client to close its connection after the last response.
const LINGER: Duration = Duration::from_secs(1);

/// Time for a body to arrive. Of a client that is slower, hyper reads the rest.
const BODY_DEADLINE: Duration = Duration::from_secs(1);

/// Interval at which a connection with a request is checked while the node stops.
const STOP_PAUSE: Duration = Duration::from_millis(5);

/// The plain text of a connection.
pub(crate) trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// What was read of the first request for hyper. It still counts against the budget.
pub(crate) type Unserved<'a> = (BytesMut, HeldBytes<'a>);

/// The surroundings of a connection.
pub(crate) struct FastPath<'a> {
    pub(crate) gateway: &'a Arc<Gateway>,
    pub(crate) pages: &'a Pages,
    pub(crate) proxies: &'a TrustedProxies,
    pub(crate) socket: SharedStream,
    /// Changes once, when the node stops.
    pub(crate) stopping: watch::Receiver<bool>,
    /// Headers of every response, each preceded by CRLF.
    pub(crate) headers: &'static str,
}

impl<'a> FastPath<'a> {
    /// Serves calls until another request comes; `None` if the client leaves or the node stops first.
    ///
    /// # Errors
    /// The connection broke off.
    pub(crate) async fn serve(self, wire: &mut dyn Wire) -> io::Result<Option<Unserved<'a>>> {
        let output = Output { wire, unsent: Vec::new(), date: Date::default() };
        tokio::select! {
            biased;
            unserved = self.serve_calls(output) => unserved,
            () = self.idle_at_stop() => Ok(None),
        }
    }

    async fn idle_at_stop(&self) {
        drop(self.stopping.clone().wait_for(|stopping| *stopping).await);
        while !self.socket.is_idle() {
            tokio::time::sleep(STOP_PAUSE).await;
        }
    }

    async fn serve_calls(&self, mut output: Output<'_>) -> io::Result<Option<Unserved<'a>>> {
        let (mut received, mut renderer) = (BytesMut::new(), Renderer::default());
        let (mut body_until, mut in_use, mut is_answering) = (None, None, false);
        let mut held = self.gateway.in_flight().nothing();
        loop {
            let next = self.parse(&received);
            if let Received::Call(head) = &next
                && head.body.end <= received.len()
                && held.grow_to(head.body.len()).is_ok()
            {
                self.socket.begin_answer();
                (in_use, is_answering) = (None, true);
                self.decide(head, &received, &mut renderer, &mut output).await?;

                let is_last = self.stopping.has_changed().unwrap_or(true);
                output.push_head(&renderer.response, self.headers, is_last);
                output.push_body(&mut renderer).await?;
                if is_last {
                    return output.linger().await.map(|()| None);
                }

                received.advance(head.body.end);
                (body_until, held) = (None, self.gateway.in_flight().nothing());
                if head.body.end > KEPT_BYTES {
                    received = BytesMut::from(&received[..]);
                }
                continue;
            }

            // A request is in flight until its response is written: a node that stops waits for that.
            if std::mem::take(&mut is_answering) {
                output.flush().await?;
                self.socket.end_answer();
            }
            let missing_bytes = match next {
                Received::Partial => None,
                Received::Call(Head { body, credential, .. }) if body.end > received.len() => {
                    // Hyper rejects by the head, so nothing more is read without a valid token or without memory.
                    in_use.get_or_insert_with(|| self.socket.in_use());
                    if held.grow_to(received.len()).is_err()
                        || !self.gateway.may_open(text(&received, credential), Scope::Acquire)
                    {
                        return Ok(Some((received, held)));
                    }
                    Some(body.end - received.len())
                }
                Received::Call(_) | Received::Other => return Ok(Some((received, held))),
            };

            // A head has the timeout of all connections, and a body a short one.
            received.reserve(missing_bytes.unwrap_or(READ_BYTES).min(received.len().max(KEPT_BYTES)));
            let read = output.wire.read_buf(&mut received);
            let read = match missing_bytes {
                Some(_) => timeout_at(*body_until.get_or_insert_with(|| Instant::now() + BODY_DEADLINE), read).await,
                None => Ok(read.await),
            };
            if read.unwrap_or(Ok(0))? == 0 {
                return Ok((!received.is_empty()).then_some((received, held)));
            }
        }
    }

    fn parse(&self, received: &[u8]) -> Received {
        if received.is_empty() {
            return Received::Partial;
        }
        Received::parse(received, Rules { pages: self.pages, is_open: !self.gateway.open_scopes().is_empty() })
    }

    /// Leaves the response to a complete call in the renderer.
    async fn decide(
        &self,
        head: &Head,
        received: &[u8],
        renderer: &mut Renderer,
        output: &mut Output<'_>,
    ) -> io::Result<()> {
        let address = self.proxies.client(self.socket.client_address(), text(received, head.forwarded.clone()));
        let caller = Caller::Client { credential: text(received, head.credential.clone()), address };
        renderer.response = match self.gateway.authorize(caller, Scope::Acquire) {
            Err(error) => refusal(&error),
            Ok(grant) => {
                let mut deciding =
                    pin!(self.dispatch(head.call, &grant, caller, &received[head.body.clone()], renderer));
                if poll_immediate(&mut deciding).await.is_some() {
                    return Ok(());
                }

                // Earlier responses do not wait with it, and its token may be revoked meanwhile.
                output.flush().await?;
                let is_awaited = attend(&self.socket, deciding).await.is_some();
                match self.gateway.confirm(&grant, caller, Scope::Acquire) {
                    Ok(()) if is_awaited => return Ok(()),
                    Ok(()) => given_up().into(),
                    Err(error) => refusal(&error),
                }
            }
        };
        Ok(())
    }

    async fn dispatch(&self, call: Call, grant: &Grant, caller: Caller<'_>, body: &[u8], renderer: &mut Renderer) {
        if let Call::Requests(format) = call {
            return answer(Exchange { gateway: self.gateway, grant, format, renderer }, body).await;
        }
        let (state, extension, body) =
            (State(Arc::clone(self.gateway)), Extension(grant.clone()), Raw(Bytes::copy_from_slice(body)));
        let handler = if call == Call::Report {
            batches::report(state, extension, body).boxed()
        } else {
            batches::acquire(state, extension, body).boxed()
        };
        renderer.response = acting_for(grant.author(caller), handler).await;
    }
}

fn text(received: &[u8], place: Option<Range<usize>>) -> Option<&str> {
    str::from_utf8(&received[place?]).ok()
}

/// A connection, and the responses that wait for its next write.
struct Output<'a> {
    wire: &'a mut dyn Wire,
    unsent: Vec<u8>,
    date: Date,
}

impl Output<'_> {
    fn push_head(&mut self, response: &FullResponse, common_headers: &str, is_last: bool) {
        let FullResponse { status, media_type, headers, body } = response;
        let mut write = |parts: &[&str]| parts.iter().for_each(|part| self.unsent.extend_from_slice(part.as_bytes()));
        write(&["HTTP/1.1 ", status.as_str(), " ", status.canonical_reason().unwrap_or_default()]);
        write(&["\r\ncontent-type: ", media_type, "\r\ncontent-length: ", itoa::Buffer::new().format(body.len())]);
        write(&[headers, common_headers, "\r\ndate: ", self.date.now()]);
        write(&[if is_last { "\r\nconnection: close\r\n\r\n" } else { "\r\n\r\n" }]);
    }

    async fn push_body(&mut self, renderer: &mut Renderer) -> io::Result<()> {
        let body = &renderer.response.body;
        if self.unsent.len() + body.len() <= MAX_COPIED_BYTES {
            self.unsent.extend_from_slice(body);
        } else {
            (&mut self.wire).write_all_buf(&mut Buf::chain(&*self.unsent, &**body)).await?;
            self.unsent.clear();
            self.unsent.shrink_to(2 * MAX_COPIED_BYTES);
        }
        if body.capacity() > MAX_COPIED_BYTES {
            *renderer = Renderer::default();
        }
        Ok(())
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.wire.write_all(&self.unsent).await?;
        self.unsent.clear();
        self.wire.flush().await
    }

    /// Closing with unread requests resets the connection, which drops what is not sent yet (RFC 9112, 9.6).
    async fn linger(&mut self) -> io::Result<()> {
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
