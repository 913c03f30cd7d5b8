//! Takes connections and serves HTTP/1.1 on them: the calls of the hot path by [`fast_path`](super::fast_path), all others by hyper.
//!
//! hyper is driven directly, because `axum::serve` leaves Nagle's algorithm on, which costs 40 ms stalls, and sets no time for
//! a request's head to arrive.
#![expect(clippy::disallowed_types, reason = "this is where the server owns its listener")]

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use bytes::BytesMut;
use futures::future::BoxFuture;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::Join;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tollgate_config::Connections;

use crate::conn::attended::Attended;
use crate::conn::checked_heads::{BUFFER_BYTES, CheckedHeads};
use crate::conn::connection_table::{Admission, ConnectionTable};
use crate::conn::shared_stream::SharedStream;
use crate::{Api, Tls};

/// Length of the kernel's queue of new connections. With the default, 128, a burst makes clients wait a second for their next try.
const BACKLOG: i32 = 4_096;

/// Lifetime of a connection of the reserve.
const RESERVE_DEADLINE: Duration = Duration::from_secs(10);

/// The pause after an error that concerns more than one connection, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A bound address.
pub struct Listener {
    listener: TcpListener,
    tls: Option<Tls>,
    bounds: Connections,
}

impl Listener {
    /// Listens on `address`; with `tls`, only clients that speak TLS are answered.
    ///
    /// # Errors
    /// An address that is taken, or is not this machine's.
    pub async fn bind(address: SocketAddr, tls: Option<Tls>, bounds: Connections) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        socket2::SockRef::from(&listener).listen(BACKLOG)?;
        Ok(Self { listener, tls, bounds })
    }

    /// Where it listens: the port that was picked, if it was asked to pick one.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `stop` resolves, then takes no more connections, and lets those that are under way finish for at most `grace`. Each
    /// connection is answered by the API that there is when it begins.
    pub fn serve(
        self,
        api: watch::Receiver<Api>,
        mut stop: BoxFuture<'static, ()>,
        grace: Duration,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let stopping = watch::Sender::new(false);
            let mut table = ConnectionTable::new(&self.bounds);
            let permits = Arc::new(Semaphore::new(table.sockets()));
            loop {
                let accepted = async {
                    let permit = Arc::clone(&permits).acquire_owned().await.expect("nobody closes the semaphore");
                    (self.listener.accept().await, permit)
                };

                // A connection that was displaced holds its socket for a moment longer.
                let (accepted, permit) = tokio::select! {
                    () = &mut stop => break,
                    accepted = accepted => accepted,
                };

                match accepted {
                    Ok((stream, _)) => {
                        let stream = shared(stream);
                        let slot = table.admit(&stream);
                        let connection = Connection {
                            stream,
                            admission: slot.admission,
                            bounds: self.bounds,
                            tls: self.tls.clone(),
                            api: api.borrow().clone(),
                            apis: api.clone(),
                            stopping: stopping.subscribe(),
                        };
                        tokio::spawn(async move {
                            connection.serve().await;
                            drop((slot, permit));
                        });
                    }
                    Err(error) if is_of_one_connection(&error) => {}
                    Err(error) => {
                        tracing::warn!(%error, "no connection could be taken");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                }
            }

            // From here on clients are refused, and go to another node.
            drop(self.listener);
            stopping.send_replace(true);
            if tokio::time::timeout(grace, stopping.closed()).await.is_err() {
                tracing::warn!("some requests did not finish in time and are cut off");
            }
        })
    }
}

/// One client's connection.
struct Connection {
    stream: SharedStream,
    admission: Admission,
    bounds: Connections,
    tls: Option<Tls>,
    api: Api,
    /// Of the API that there will be.
    apis: watch::Receiver<Api>,
    /// True once the node stops: then a connection ends with the request that is under way.
    stopping: watch::Receiver<bool>,
}

impl Connection {
    /// Answers requests until the connection ends or times out.
    async fn serve(self) {
        let (stream, admission, bounds) = (self.stream.clone(), self.admission, self.bounds);
        let timed_out = async {
            match admission {
                Admission::Regular => stream.timed_out(bounds).await,
                Admission::Reserve => tokio::time::sleep(RESERVE_DEADLINE).await,
            }
        };
        tokio::select! {
            biased;
            () = self.converse() => {}
            () = timed_out => tracing::debug!("connection closed: idle or write timeout"),
        }
    }

    async fn converse(self) {
        if let Some(tls) = self.tls {
            if let Err(error) = tls.serve(self.stream, self.admission, self.apis, self.stopping).await {
                tracing::debug!(%error, "a connection by TLS broke off");
            }
            return;
        }

        let stream = self.stream.clone();
        tokio::select! {
            biased;
            ended = self.answer() => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "a connection broke off");
                }
            }
            () = stream.stalled_head() => tracing::debug!("connection closed: incomplete request head"),
        }
    }

    async fn answer(mut self) -> Result<(), Box<dyn Error + Send + Sync>> {
        let (mut received, mut held) = (BytesMut::new(), None);
        if let Some(fast_path) = self.api.fast_path(&self.stream, self.admission, &self.stopping) {
            match fast_path.serve(&mut self.stream.clone()).await? {
                Some((request, bytes)) => (received, held) = (request, Some(bytes)),
                None => return Ok(()),
            }
        }

        // Whatever else a client asks for is answered by hyper from here on.
        let reader = CheckedHeads::new(received, held, self.stream.clone());
        let connection = hyper_connection(reader, self.stream, &self.api.router, self.admission);
        tokio::pin!(connection);
        tokio::select! {
            // It looks at what was read before it is told to end: else it would count as idle.
            biased;
            ended = &mut connection => return Ok(ended?),
            _ = self.stopping.wait_for(|stopping| *stopping) => connection.as_mut().graceful_shutdown(),
        }
        Ok(connection.await?)
    }
}

fn shared(stream: TcpStream) -> SharedStream {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "Nagle's algorithm stays on for a connection");
    }
    SharedStream::new(stream)
}

/// A connection's stream as hyper takes it: what was read already comes first.
type Io<'a> = TokioIo<Join<CheckedHeads<'a, SharedStream>, SharedStream>>;

fn hyper_connection<'a>(
    reader: CheckedHeads<'a, SharedStream>,
    stream: SharedStream,
    router: &Router,
    admission: Admission,
) -> http1::Connection<Io<'a>, Attended> {
    let io = tokio::io::join(reader, stream.clone());
    http1::Builder::new()
        .max_buf_size(BUFFER_BYTES)
        // Else hyper drops a request as soon as its client closes its side, if nothing is to be read before that; `Attended` sees it in
        // any case, and gives an answer that is nearly there a moment.
        .half_close(true)
        .serve_connection(TokioIo::new(io), Attended::new(router, stream, admission))
}

fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionRefused
    )
}
