//! Serves the most frequent requests without hyper and axum, whose overhead exceeds the cost of a decision.
//!
//! Requests that arrive in one read get their responses in one write.

use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures::future::{Either, select};
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tollgate_api_service::{ApiService, Caller, HeldBytes, unless_revoked};
use tollgate_auth::Scope;
use tollgate_listener::{SharedStream, unless};
use tollgate_llm_proxy::{LlmProxy, ResponseBody};

use crate::access::refusal;
use crate::browser_policy::BrowserPolicy;
use crate::confirmation::Confirmation;
use crate::conn::cancelling_service::{attend, attend_decision, given_up};
use crate::conn::fast_calls::FastCall;
use crate::conn::fast_forward_auth;
use crate::conn::fast_head::{Call, Head, HeadCache, Received, Rules};
use crate::conn::output::{Ending, OtherBody, Output, Wire, linger};
use crate::conn::read_buffer::reserve;
use crate::forward_auth::service::ForwardAuthService;
use crate::llm::call_errors::translate_error;
use crate::proxies::TrustedProxies;
use crate::render::Renderer;

/// The largest buffer that a connection keeps between two requests, in bytes.
const KEPT_BYTES: usize = 64 << 10;

/// Timeout for a body on the fast path. After that, hyper takes over the request.
const BODY_DEADLINE: Duration = Duration::from_secs(1);

/// Interval at which a busy connection is polled during shutdown.
const STOP_PAUSE: Duration = Duration::from_millis(5);

/// The buffered input to hand over to hyper, and the memory that it holds.
pub(crate) type Unserved<'a> = (BytesMut, HeldBytes<'a>);

/// The state that the fast path needs to serve one connection.
pub(crate) struct FastPath<'a> {
    pub(crate) api_service: &'a Arc<ApiService>,
    pub(crate) llm: &'a LlmProxy,
    pub(crate) browser_policy: &'a BrowserPolicy,
    pub(crate) proxies: &'a TrustedProxies,
    pub(crate) forward_auth: &'a ForwardAuthService,
    pub(crate) socket: &'a SharedStream,
    /// Changes once, when the node stops.
    pub(crate) stopping: &'a watch::Receiver<bool>,
    pub(crate) is_secure: bool,
}

impl<'a> FastPath<'a> {
    /// Serves requests until one needs hyper. Returns `None` if the client disconnects or the node stops first.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub(crate) async fn serve(&self, wire: &mut dyn Wire, received: BytesMut) -> io::Result<Option<Unserved<'a>>> {
        let serving = pin!(self.serve_calls(Output::new(wire, self.is_secure), received));
        unless(serving, pin!(self.idle_at_stop())).await.unwrap_or(Ok(None))
    }

    /// Returns whether these bytes begin with the head of a call.
    pub(crate) fn takes(&self, received: &[u8]) -> bool {
        matches!(Received::parse(received, self.rules()), Received::Call(_))
    }

    async fn idle_at_stop(&self) {
        drop(self.stopping.clone().wait_for(|stopping| *stopping).await);
        while !self.socket.is_idle() {
            tokio::time::sleep(STOP_PAUSE).await;
        }
    }

    async fn serve_calls(&self, mut output: Output<'_>, mut received: BytesMut) -> io::Result<Option<Unserved<'a>>> {
        let (mut renderer, mut heads) = (Renderer::default(), HeadCache::default());
        let (mut body_until, mut in_use, mut is_answering) = (None, None, false);
        let mut held = self.api_service.in_flight().nothing();
        loop {
            let next = if received.is_empty() { Received::Partial } else { heads.parse(&received, self.rules()) };
            if let Received::Call(head) = &next
                && head.body.end <= received.len()
                && held.grow_to(head.body.len()).is_ok()
            {
                self.socket.begin_answer();
                (in_use, is_answering) = (None, true);
                let body = self.decide(head, &received, &mut renderer, &mut output).await?;

                received.advance(head.body.end);
                (body_until, held) = (None, self.api_service.in_flight().nothing());
                if head.body.end > KEPT_BYTES {
                    received = BytesMut::from(&received[..]);
                }

                let ending = if self.stopping.has_changed().unwrap_or(true) { Ending::Linger } else { head.ending };
                output.push_head(&renderer.response, &body, ending);
                match body {
                    Some(ResponseBody::Whole(body)) => output.push(&body).await?,
                    Some(ResponseBody::Events(events)) => Box::pin(attend(self.socket, output.push_events(events)))
                        .await
                        .ok_or(io::ErrorKind::ConnectionAborted)??,
                    None => output.push_body(&mut renderer).await?,
                }
                if ending != Ending::KeepAlive {
                    output.flush().await?;
                    if ending == Ending::Linger {
                        linger(output.wire, self.socket).await;
                    }
                    return Ok(None);
                }
                received.extend_from_slice(&std::mem::take(&mut output.read_ahead));
                continue;
            }

            // A request is in flight until its response is written, and shutdown waits for it.
            if std::mem::take(&mut is_answering) {
                output.flush().await?;
                self.socket.end_answer();
            }
            let missing_bytes = match next {
                Received::Partial => None,
                Received::Call(Head { call, body, credential, .. }) if body.end > received.len() => {
                    // Without a valid token or enough memory, stop reading and hand over to hyper, which rejects the
                    // request.
                    in_use.get_or_insert_with(|| self.socket.in_use());
                    if held.grow_to(received.len()).is_err()
                        || !self.api_service.may_open(text(&received, credential), call.scope())
                    {
                        return Ok(Some((received, held)));
                    }
                    Some(body.end - received.len())
                }
                Received::Call(_) | Received::Other => return Ok(Some((received, held))),
            };

            if !reserve(&mut received, missing_bytes.unwrap_or(usize::MAX), &mut held) {
                return Ok(Some((received, held)));
            }

            // The connection's timeout covers the head. The body has a shorter one.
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

    fn rules(&self) -> Rules<'_> {
        Rules { browser_policy: self.browser_policy, is_open: !self.api_service.open_scopes().is_empty() }
    }

    /// Authorizes and handles a complete request, and writes the response to `renderer`.
    async fn decide(
        &self,
        head: &Head,
        received: &[u8],
        renderer: &mut Renderer,
        output: &mut Output<'_>,
    ) -> io::Result<OtherBody> {
        if head.call == Call::ForwardAuth {
            return self.decide_forward_auth(&received[..head.body.start], renderer, output).await.map(|()| None);
        }

        let address = self.proxies.client(self.socket.client_address(), text(received, head.forwarded.clone()));
        let caller = Caller::Client { credential: text(received, head.credential.clone()), address };
        let scope = head.call.scope();
        renderer.response = match self.api_service.authorize(caller, scope) {
            Err(error) => refusal(&error),
            Ok(permissions) => {
                let call = FastCall { llm: self.llm, permissions: &permissions, caller, head, received };
                // The LLM proxy checks the token before each attempt, and a call that is paid for gets its response.
                let confirm =
                    || if scope == Scope::Llm { Ok(()) } else { self.api_service.confirm(&permissions, caller, scope) };
                let decided = {
                    let responding = pin!(call.respond(renderer));
                    self.await_decision(pin!(unless_revoked(confirm, responding)), output).await?
                };
                match decided {
                    Some(Ok(Some(ResponseBody::Events(events)))) => {
                        let confirmation = Confirmation::new(self.api_service, &permissions, caller, scope, None);
                        return Ok(Some(ResponseBody::Events(confirmation.guard_events(events))));
                    }
                    Some(Ok(body)) => return Ok(body),
                    Some(Err(error)) => refusal(&error),
                    None => given_up().into(),
                }
            }
        };
        if let Call::Llm(operation) = head.call {
            translate_error(operation.form(), &mut renderer.response);
        }
        Ok(None)
    }

    /// Handles a forward auth request, and writes the response to `renderer`.
    async fn decide_forward_auth(
        &self,
        head: &[u8],
        renderer: &mut Renderer,
        output: &mut Output<'_>,
    ) -> io::Result<()> {
        let mut subrequest = self.forward_auth.subrequest(self.socket.client_address());
        fast_forward_auth::read(head, &mut subrequest);
        renderer.borrow_buffers();
        let deciding = pin!(self.forward_auth.respond(self.api_service, &subrequest, &mut renderer.response));
        self.await_decision(deciding, output).await?.ok_or_else(|| io::ErrorKind::ConnectionAborted.into())
    }

    /// Runs a decision. Returns `None` if the client disconnects first.
    async fn await_decision<T>(
        &self,
        deciding: impl Future<Output = T> + Unpin,
        output: &mut Output<'_>,
    ) -> io::Result<Option<T>> {
        let watching = pin!(async {
            // Flush concurrently: this request must not delay earlier responses, and a slow reader must not prolong its
            // holds.
            attend_decision(self.socket, output.flush_and_watch()).await.unwrap_or(Ok(()))
        });
        match select(deciding, watching).await {
            Either::Left((decided, _)) => Ok(Some(decided)),
            Either::Right((closed, _)) => closed.map(|()| None),
        }
    }
}

fn text(received: &[u8], place: Option<Range<usize>>) -> Option<&str> {
    str::from_utf8(&received[place?]).ok()
}
