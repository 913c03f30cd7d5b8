//! One of hyper's HTTP/1.1 connections, which the caller drives while it waits for its response.

use std::error::Error as StdError;
use std::future::poll_fn;
use std::pin::pin;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::Fuse;
use http::{Request, request};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::time::Instant;

use super::socket::Socket;
use crate::reply::Reply;

/// Maximum size of a response body. A decision takes about 200 bytes for each limit.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

pub(super) type BoxError = Box<dyn StdError + Send + Sync>;

/// Carries one request at a time, always to the same route.
pub(super) struct Connection {
    socket: Socket,
    /// The head of every request. Hyper adds `Content-Length`.
    head: request::Parts,
    requests: SendRequest<Full<Bytes>>,
    /// Reads and writes the socket. `Fuse` drops it when it ends, which fails the request in flight.
    driver: Fuse<http1::Connection<TokioIo<Socket>, Full<Bytes>>>,
}

impl Connection {
    pub(super) async fn new(socket: Socket, head: request::Parts) -> hyper::Result<Self> {
        let (requests, driver) = http1::handshake(TokioIo::new(socket.clone())).await?;
        Ok(Self { socket, head, requests, driver: driver.fuse() })
    }

    /// Sends a request and reads its response. After an error or a cancellation, the connection must be dropped.
    pub(super) async fn request(&mut self, body: Bytes, until: Instant) -> Result<Reply, BoxError> {
        let responding = self.requests.send_request(Request::from_parts(self.head.clone(), Full::new(body)));
        let mut reading = pin!(async {
            let (head, body) = responding.await?.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
            Ok::<_, BoxError>(Reply::new(head.status, head.headers, body.to_bytes()))
        });
        let exchange = poll_fn(|context| {
            // The driver passes an error on to the request that it affects.
            drop(self.driver.poll_unpin(context));
            reading.as_mut().poll(context)
        });
        self.socket.run(exchange, until).await?
    }

    /// True if hyper can send another request after the last response.
    pub(super) fn is_reusable(&self) -> bool {
        self.requests.is_ready()
    }

    /// See [`Socket::is_quiet`].
    pub(super) fn is_quiet(&self) -> bool {
        self.socket.is_quiet()
    }
}
