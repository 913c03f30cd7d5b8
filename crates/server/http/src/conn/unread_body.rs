//! Lets a client finish sending a request that is rejected without reading its body.
//!
//! Dropping an unfinished body closes an HTTP/1 connection, or resets an HTTP/2 stream. Many clients then lose the response.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::header::{CONNECTION, EXPECT};
use axum::http::{HeaderValue, Version};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tokio::sync::{Mutex, oneshot};

use crate::body::discard_uncharged;

/// Discards the unread bodies of one connection. While one is being discarded, the HTTP/2 streams of others are reset.
///
/// The client may have no token, so it must not use up the memory pool. The connection limit bounds these requests.
#[derive(Default)]
pub(super) struct UnreadBodies {
    turn: Mutex<()>,
}

impl UnreadBodies {
    /// Returns the response of `handle`, after discarding the request's body if `handle` has dropped it unread.
    pub(super) async fn discard_after<F: Future<Output = Response>>(
        &self,
        request: Request,
        handle: impl FnOnce(Request) -> F,
    ) -> Response {
        // With `Expect: 100-continue`, the client waits for the response before it sends.
        if request.body().is_end_stream() || request.headers().contains_key(EXPECT) {
            return handle(request).await;
        }
        let is_http1 = request.version() < Version::HTTP_2;
        let (owner, mut returned) = oneshot::channel();
        let mut response = handle(request.map(|body| Body::new(LentBody { body, owner: Some(owner) }))).await;

        // An HTTP/1 connection that closes discards its input after the response.
        let close = HeaderValue::from_static("close");
        if is_http1 && response.headers().get(CONNECTION) == Some(&close) {
            return response;
        }
        let (Ok(mut body), Ok(_turn)) = (returned.try_recv(), self.turn.try_lock()) else { return response };
        let has_ended = discard_uncharged(&mut body).await;
        if is_http1 && !has_ended {
            response.headers_mut().insert(CONNECTION, close);
        }
        response
    }
}

/// A body that returns to its owner if it is dropped before the first read.
struct LentBody {
    body: Body,
    owner: Option<oneshot::Sender<Body>>,
}

impl HttpBody for LentBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.owner = None;
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for LentBody {
    fn drop(&mut self) {
        if let Some(owner) = self.owner.take() {
            drop(owner.send(std::mem::take(&mut self.body)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use axum::response::IntoResponse;
    use futures::{StreamExt, stream};
    use http_body_util::BodyExt;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// A request whose second chunk arrives after `millis`.
    fn slow(millis: u64) -> Request {
        let chunks = stream::iter([0, millis]).then(async |millis| {
            sleep(Duration::from_millis(millis)).await;
            Ok::<_, Infallible>("chunk")
        });
        Request::new(Body::from_stream(chunks))
    }

    async fn millis_to_reject(bodies: &UnreadBodies, request: Request) -> u128 {
        let started = Instant::now();
        bodies.discard_after(request, async |_| Response::default()).await;
        started.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejection_waits_for_the_body_for_up_to_a_second() {
        let (bodies, mut expecting) = (UnreadBodies::default(), slow(300));
        expecting.headers_mut().insert(EXPECT, "100-continue".parse().unwrap());
        for (request, expected) in [(slow(300), 300), (slow(60_000), 1_000), (expecting, 0)] {
            assert_eq!(millis_to_reject(&bodies, request).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn http1_announces_a_close_after_an_unfinished_discard_and_does_not_wait_before_one() {
        let bodies = UnreadBodies::default();
        for (millis, closes) in [(300, false), (60_000, true)] {
            let response = bodies.discard_after(slow(millis), async |_| Response::default()).await;
            assert_eq!(response.headers().contains_key(CONNECTION), closes);
        }

        let started = Instant::now();
        bodies.discard_after(slow(300), async |_| [(CONNECTION, "close")].into_response()).await;
        assert_eq!(started.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_waits_for_one_body_at_a_time() {
        let bodies = UnreadBodies::default();
        let waits = tokio::join!(millis_to_reject(&bodies, slow(300)), millis_to_reject(&bodies, slow(300)));
        assert_eq!(waits, (300, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_that_has_begun_to_read_decides_when_to_stop() {
        let started = Instant::now();
        let read_once = async |request: Request| {
            assert_eq!(request.into_body().frame().await.unwrap().unwrap().into_data().unwrap(), "chunk");
            Response::default()
        };
        UnreadBodies::default().discard_after(slow(300), read_once).await;
        assert_eq!(started.elapsed(), Duration::ZERO);
    }
}
