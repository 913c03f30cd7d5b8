//! Serves an HTTP/1 connection, with or without TLS, and chooses the fast path or hyper for each request.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use bytes::BytesMut;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::sync::watch;
use tollgate_listener::{Admission, Opening, SharedStream, unless};

use crate::Api;
use crate::conn::cancelling_service::CancellingService;
use crate::conn::checked_heads::{BUFFER_BYTES, CheckedHeads, Rest};
use crate::conn::fast_head::may_wait;
use crate::conn::fast_path::FastPath;
use crate::conn::output::{Wire, linger};
use crate::conn::routing::Routing;

pub(super) struct Http1<'a> {
    pub(super) api: &'a Api,
    pub(super) socket: &'a SharedStream,
    pub(super) admission: Admission,
    /// Changes once, when the node stops.
    pub(super) stopping: &'a watch::Receiver<bool>,
    pub(super) is_secure: bool,
}

impl Http1<'_> {
    /// Serves requests until the connection ends. The caller shuts it down.
    pub(super) async fn serve(&self, wire: &mut dyn Wire) -> io::Result<()> {
        let ended = unless(pin!(self.alternate(wire)), pin!(self.socket.stalled_head())).await;
        ended.unwrap_or_else(|| {
            tracing::debug!("connection closed: incomplete request head");
            Ok(())
        })
    }

    async fn alternate(&self, wire: &mut dyn Wire) -> io::Result<()> {
        let mut received = BytesMut::new();
        let Some(fast_path) = self.fast_path() else {
            return Box::pin(self.serve_by_hyper(CheckedHeads::new(received, None, wire), true)).await.map(drop);
        };

        // Hyper sees a TLS `close_notify` only by reading during a request, and then it cannot return the connection.
        let must_watch = |head: &[u8]| self.is_secure && may_wait(head);
        let ends_hyper = |head: &[u8]| fast_path.takes(head) || must_watch(head);
        while let Some((unserved, held)) = fast_path.serve(wire, received).await? {
            if self.is_secure && self.socket.is_unused() {
                self.socket.set_opening(Opening::of(&unserved));
            }
            let may_return = !must_watch(&unserved);
            let mut heads =
                CheckedHeads::new(unserved, Some(held), &mut *wire).within(fast_path.api_service.in_flight());
            if may_return {
                heads = heads.until(&ends_hyper);
            }
            let Some(rest) = Box::pin(self.serve_by_hyper(heads, may_return)).await? else { break };
            received = rest;
        }
        Ok(())
    }

    /// `None` while the node starts, and for a connection that serves only probes.
    fn fast_path(&self) -> Option<FastPath<'_>> {
        let Self {
            api: Api { llm, browser_policy, proxies, forward_auth, .. },
            socket,
            stopping,
            is_secure,
            admission,
        } = *self;
        let llm = llm.as_deref().filter(|_| admission == Admission::Regular)?;
        Some(FastPath {
            api_service: llm.api_service(),
            llm,
            browser_policy,
            proxies,
            forward_auth,
            socket,
            stopping,
            is_secure,
        })
    }

    /// Returns the buffered input if it begins with a head for the fast path, and `None` if the connection ends.
    async fn serve_by_hyper(
        &self,
        mut heads: CheckedHeads<'_, &mut (dyn Wire + '_)>,
        half_close: bool,
    ) -> io::Result<Option<BytesMut>> {
        // Hyper also fails after it has responded to an invalid request, whose client may still be sending.
        let ended = self.drive_hyper(&mut heads, half_close).await;
        match heads.into_rest() {
            Rest::Next(rest) => return ended.map(|()| Some(rest)),
            Rest::Unread(wire) => linger(wire, self.socket).await,
            Rest::Nothing => {}
        }
        ended.map(|()| None)
    }

    async fn drive_hyper(
        &self,
        heads: &mut CheckedHeads<'_, &mut (dyn Wire + '_)>,
        half_close: bool,
    ) -> io::Result<()> {
        let routing = Routing::new(&self.api.router, self.socket.clone(), self.admission, self.is_secure);

        // With `half_close`, hyper reads nothing while a request is in flight. `CancellingService` notices a client that leaves.
        let mut connection = pin!(
            http1::Builder::new()
                .max_buf_size(BUFFER_BYTES)
                .half_close(half_close)
                .serve_connection(TokioIo::new(heads), CancellingService(Arc::new(routing)))
        );
        let mut stopping = self.stopping.clone();
        tokio::select! {
            // Hyper must see what was received before the shutdown, or the connection would count as idle.
            biased;
            ended = &mut connection => return ended.map_err(io::Error::other),
            _ = stopping.wait_for(|stopping| *stopping) => connection.as_mut().graceful_shutdown(),
        }
        connection.await.map_err(io::Error::other)
    }
}
