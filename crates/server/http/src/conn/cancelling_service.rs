//! A per-connection hyper service that cancels a request when its client disconnects.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use hyper::body::Incoming;
use hyper::service::Service;
use tollgate_api::Problem;
pub(super) use tollgate_listener::{GRACE, attend, attend_decision};
use tollgate_listener::{SharedStream, gone};

use crate::conn::routing::{Handling, Routing};
use crate::respond::{ProblemResponse, problem};

/// Routes the requests of one connection and watches for a disconnect.
pub(super) struct CancellingService(pub(super) Arc<Routing>);

impl Service<Request<Incoming>> for CancellingService {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let routing = Arc::clone(&self.0);
        async move {
            let stream = &routing.stream;
            let response = routing.respond(request, |handling| supervise(stream, handling)).await;

            // The bytes of a discarded body must not count as the start of another head, which would time out.
            stream.expect_head();
            Ok(until_gone(response, stream.clone()))
        }
        .boxed()
    }
}

async fn supervise(stream: &SharedStream, handling: Handling) -> Response {
    stream.begin_answer();
    let response = attend(stream, handling).await;
    stream.end_answer();
    response.map_or_else(|| ProblemResponse(given_up()).into_response(), |Ok(response)| response)
}

/// Ends a streamed response when the client disconnects. Hyper would notice only at the next write, which may be much
/// later.
fn until_gone(response: Response, stream: SharedStream) -> Response {
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    let in_use = stream.in_use();
    let gone = async move {
        gone(&stream).await;
        drop(in_use);
    }
    .boxed();
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(gone)))
}

/// The error for a cancelled request. Only a client that half-closed its connection can read it.
pub(crate) fn given_up() -> Problem {
    let detail = "request cancelled: the client closed its side of the connection while the request was waiting";
    problem(StatusCode::SERVICE_UNAVAILABLE, detail)
}

#[cfg(test)]
#[expect(clippy::disallowed_types, reason = "a client that closes its side needs a socket")]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use axum::Router;
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpSocket, TcpStream};
    use tokio::sync::{oneshot, watch};
    use tokio::time::timeout;
    use tollgate_listener::{ConnectionTable, Port};
    use tollgate_telemetry::Telemetry;

    use super::*;
    use crate::{Api, Http};

    /// Timeout for every wait in these tests, long enough for a busy machine.
    const PATIENCE: Duration = Duration::from_secs(10);

    /// Requests that complete never, after half the grace period, and immediately.
    const WAIT: &str = "GET /wait HTTP/1.1\r\nhost: a\r\n\r\n";
    const SOON: &str = "GET /soon HTTP/1.1\r\nhost: a\r\n\r\n";
    const QUICK: &str = "GET /quick HTTP/1.1\r\nhost: a\r\n\r\n";

    /// Counts the requests that wait.
    #[derive(Clone, Default)]
    struct Waiting(Arc<AtomicUsize>);

    struct Counted(Waiting);

    impl Waiting {
        fn count(&self) -> Counted {
            self.0.fetch_add(1, Ordering::SeqCst);
            Counted(self.clone())
        }

        async fn until(&self, expected: usize) {
            let is_so = async {
                while self.0.load(Ordering::SeqCst) != expected {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            timeout(PATIENCE, is_so).await.unwrap_or_else(|_| panic!("{expected} requests were to wait"));
        }
    }

    impl Drop for Counted {
        fn drop(&mut self) {
            self.0.0.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Connects to a new server that counts waiting requests. Dropping the sender stops the server.
    async fn connected() -> (Waiting, TcpStream, oneshot::Sender<()>) {
        let waiting = Waiting::default();
        let counted = waiting.clone();
        let wait = async move || {
            let _counted = counted.count();
            std::future::pending::<()>().await;
        };

        let soon = async || {
            tokio::time::sleep(GRACE / 2).await;
            "soon"
        };

        let quick = async || "quick";
        let router = Router::new().route("/wait", get(wait)).route("/soon", get(soon)).route("/quick", get(quick));
        let port = Port::bind(([127, 0, 0, 1], 0).into()).expect("loopback can be bound");
        let (address, listener) = (port.address(), port.listen(None).expect("the port is free"));
        let (stop, stopped) = oneshot::channel::<()>();
        let http = Arc::new(Http::new(watch::channel(Api { router, ..Api::starting() }).1));
        let table = Arc::new(ConnectionTable::new(tollgate_config::Connections::default()));
        tokio::spawn(listener.serve(http, table, &Telemetry::new(false), stopped.map(drop).boxed()));

        // A small buffer lets a body of modest size block the client.
        let client = TcpSocket::new_v4().expect("a socket");
        client.set_send_buffer_size(64 << 10).expect("a supported size");
        (waiting, client.connect(address).await.expect("it listens"), stop)
    }

    /// Sends requests, half-closes the connection and returns the responses. `waits` means that one request blocks.
    async fn read_after_half_close(requests: &[&str], waits: bool) -> String {
        let (waiting, mut client, _stop) = connected().await;
        client.write_all(requests.concat().as_bytes()).await.expect("it takes a few bytes");
        waiting.until(usize::from(waits)).await;
        client.shutdown().await.expect("it is connected");
        waiting.until(0).await;
        let mut text = String::new();
        let read = timeout(PATIENCE, client.read_to_string(&mut text)).await;
        read.expect("the server closes its side, too").expect("in order");
        text
    }

    #[tokio::test]
    async fn a_client_that_closes_its_side_is_noticed_whatever_it_has_sent_before() {
        for (requests, statuses) in [(&[WAIT][..], &["503"][..]), (&[WAIT, QUICK], &["503", "200"])] {
            let text = read_after_half_close(requests, true).await;
            let answered: Vec<&str> = text.split("HTTP/1.1 ").skip(1).map(|answer| &answer[..3]).collect();
            assert_eq!(answered, statuses, "{text}");
        }
    }

    #[tokio::test]
    async fn a_client_that_closes_its_connection_is_noticed_whatever_it_has_sent_before() {
        for requests in [&[WAIT][..], &[WAIT, QUICK]] {
            let (waiting, mut client, _stop) = connected().await;
            client.write_all(requests.concat().as_bytes()).await.expect("it takes a few bytes");
            waiting.until(1).await;
            drop(client);
            waiting.until(0).await;
        }
    }

    #[tokio::test]
    async fn an_answer_that_is_nearly_there_reaches_a_client_that_has_closed_its_side() {
        for (request, body) in [(QUICK, "quick"), (SOON, "soon")] {
            let text = read_after_half_close(&[request], false).await;
            assert!(text.starts_with("HTTP/1.1 200") && text.ends_with(body), "{text}");
        }
    }

    /// Uses a paused clock, which advances whenever the runtime is idle.
    #[tokio::test(start_paused = true)]
    async fn a_client_that_asks_nothing_or_does_not_end_its_head_is_cut_off_and_one_that_pauses_stays() {
        let (_waiting, mut client, _stop) = connected().await;
        let mut answer = [0; 12];
        for pause_s in [5, 60, 60] {
            tokio::time::sleep(Duration::from_secs(pause_s)).await;
            client.write_all(QUICK.as_bytes()).await.expect("it is connected");
            client.read_exact(&mut answer).await.expect("it is answered");
            assert_eq!(&answer, b"HTTP/1.1 200");
            while client.read(&mut [0; 1_024]).now_or_never().is_some() {}
        }
        client.write_all(&QUICK.as_bytes()[..10]).await.expect("it is connected");
        let (_waiting, silent, _stop) = connected().await;
        for mut client in [client, silent] {
            let ended = timeout(Duration::from_secs(30), client.read(&mut answer)).await.expect("it is cut off");
            assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
        }
    }

    /// Sends a request that is rejected from its head, with a body that exceeds the socket buffers.
    async fn send_rejected(client: &mut TcpStream, headers: &str) -> std::io::Result<()> {
        let body = vec![b' '; 1 << 20];
        let head = format!("POST /quick HTTP/1.1\r\nhost: a\r\n{headers}content-length: {}\r\n\r\n", body.len());
        client.write_all(head.as_bytes()).await?;
        client.write_all(&body).await
    }

    #[tokio::test]
    async fn a_connection_serves_the_next_request_after_a_rejected_body() {
        let (_waiting, mut client, _stop) = connected().await;
        send_rejected(&mut client, "").await.expect("the body is discarded");
        timeout(PATIENCE, client.peek(&mut [0])).await.expect("the server responds").expect("without a reset");

        // The connection is idle, so no timeout for a head applies.
        tokio::time::pause();
        tokio::time::sleep(Duration::from_secs(30)).await;
        tokio::time::resume();
        client.write_all(QUICK.as_bytes()).await.expect("it is connected");
        client.shutdown().await.expect("it is connected");
        let mut text = String::new();
        timeout(PATIENCE, client.read_to_string(&mut text)).await.expect("the server closes").expect("without a reset");
        assert!(text.starts_with("HTTP/1.1 405") && text.ends_with("quick"), "{text}");
    }

    #[tokio::test]
    async fn a_client_can_finish_sending_to_a_connection_that_closes() {
        for headers in ["expect: 100-continue\r\n", "mal formed\r\n"] {
            let (_waiting, mut client, _stop) = connected().await;
            send_rejected(&mut client, headers).await.expect(headers);
            let mut text = String::new();
            timeout(PATIENCE, client.read_to_string(&mut text)).await.expect("the server closes").expect(headers);
            assert!(text.starts_with("HTTP/1.1 4"), "{text}");
        }
    }

    #[tokio::test]
    async fn a_client_that_sends_more_requests_and_stays_is_not_taken_to_have_gone() {
        let (waiting, mut client, _stop) = connected().await;
        client.write_all([WAIT, QUICK].concat().as_bytes()).await.expect("it takes a few bytes");
        waiting.until(1).await;
        tokio::time::sleep(4 * GRACE).await;
        waiting.until(1).await;
    }
}
