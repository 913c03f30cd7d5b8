//! Serves an HTTP/2 connection.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use axum::body::{Body, BodyDataStream, HttpBody};
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::STRICT_TRANSPORT_SECURITY;
use axum::response::Response;
use axum::routing::RouterIntoService;
use futures::FutureExt;
use futures::stream::{StreamExt, unfold};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::sync::watch;
use tollgate_listener::{Admission, Client, SharedStream};

use crate::Api;
use crate::access::Origin;
use crate::conn::protocol::HSTS;
use crate::conn::unread_body::UnreadBodies;

/// Maximum number of concurrent requests on an HTTP/2 connection.
const MAX_STREAMS: u32 = 250;

/// Serves requests until the connection closes. Closes it gracefully when the node stops or finishes starting.
pub(super) async fn serve(client: Client, mut apis: watch::Receiver<Api>) -> io::Result<()> {
    let Client { io, socket, admission, mut stopping } = client;
    let api = apis.borrow_and_update().clone();

    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).max_concurrent_streams(MAX_STREAMS);
    let (router, client) = (TowerToHyperService::new(api.router.clone().into_service()), socket.clone());
    let unread = Arc::new(UnreadBodies::default());
    let service =
        service_fn(move |request| respond(router.clone(), client.clone(), admission, Arc::clone(&unread), request));
    let connection = builder.serve_connection(TokioIo::new(io), service);
    tokio::pin!(connection);
    tokio::select! {
        biased;
        ended = &mut connection => return ended.map_err(io::Error::other),
        () = socket.never_used() => return Ok(()),
        _ = stopping.wait_for(|stopping| *stopping) => {}
        // An HTTP/2 client would otherwise keep using the startup API.
        _ = apis.changed(), if api.llm.is_none() => {}
    }
    connection.as_mut().graceful_shutdown();
    connection.await.map_err(io::Error::other)
}

/// Routes a request, with its origin. The connection is in use until the response is ready.
async fn respond(
    router: TowerToHyperService<RouterIntoService<Body>>,
    stream: SharedStream,
    admission: Admission,
    unread: Arc<UnreadBodies>,
    mut request: Request<Incoming>,
) -> Result<Response, Infallible> {
    request.extensions_mut().insert(Origin::Client(stream.client_address()));
    request.extensions_mut().insert(admission);

    // The connection is idle during a discard, or a client without a token could keep it from being evicted.
    let in_use = stream.in_use();
    let route = |request| router.call(request).inspect(|_| drop(in_use));
    let mut response = unread.discard_after(request.map(Body::new), route).await?;
    response.headers_mut().insert(STRICT_TRANSPORT_SECURITY, HeaderValue::from_static(HSTS));
    Ok(in_use_while_streaming(response, stream))
}

/// Keeps the connection in use until a streamed response has ended.
fn in_use_while_streaming(response: Response, stream: SharedStream) -> Response {
    if response.body().size_hint().exact().is_some() {
        return response;
    }

    // Only waiting for the next chunk counts as use. An HTTP/2 client can stop reading without blocking the socket, and
    // must then count as idle.
    let next_part = async |(mut parts, stream): (BodyDataStream, SharedStream)| {
        let _in_use = stream.in_use();
        Some((parts.next().await?, (parts, stream)))
    };
    response.map(|body| Body::from_stream(unfold((body.into_data_stream(), stream), next_part).fuse()))
}
