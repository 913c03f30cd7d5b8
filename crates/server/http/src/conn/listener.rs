//! Accepts connections and closes those that time out.
//!
//! This module drives hyper directly. `axum::serve` leaves Nagle's algorithm on, which causes 40 ms stalls, and has no
//! timeout for request heads.
#![expect(clippy::disallowed_types, reason = "this is where the server owns its listener")]

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tollgate_config::Connections;

use crate::conn::connection_table::{Admission, ConnectionTable};
use crate::conn::http1::Http1;
use crate::conn::interrupt::unless;
use crate::conn::shared_stream::SharedStream;
use crate::{Api, Tls};

/// Length of the kernel's accept queue. With the default of 128, a burst makes clients wait a second to retry.
const BACKLOG: i32 = 4_096;

/// Maximum lifetime of a reserve connection.
const RESERVE_DEADLINE: Duration = Duration::from_secs(10);

/// Backoff after an `accept` error that affects all connections, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The TCP listener of the HTTP API.
pub struct Listener {
    listener: TcpListener,
    tls: Option<Tls>,
    bounds: Connections,
}

impl Listener {
    /// Listens on `address`. If `tls` is set, clients must use TLS.
    ///
    /// # Errors
    /// Fails if the address is in use or is not local.
    pub async fn bind(address: SocketAddr, tls: Option<Tls>, bounds: Connections) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        socket2::SockRef::from(&listener).listen(BACKLOG)?;
        Ok(Self { listener, tls, bounds })
    }

    /// Returns the local address, including the assigned port if port 0 was requested.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Accepts connections until `stop` resolves, then waits up to `grace` for requests in flight. Each connection uses
    /// the value of `api` that is current when it opens.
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
                    let permit = Arc::clone(&permits).acquire_owned().await.expect("the semaphore is never closed");
                    (self.listener.accept().await, permit)
                };

                // An evicted connection briefly keeps its socket open.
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
                        tracing::warn!(%error, "failed to accept connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                }
            }

            // Close the port, so that new clients fail over to another node.
            drop(self.listener);
            stopping.send_replace(true);
            if tokio::time::timeout(grace, stopping.closed()).await.is_err() {
                tracing::warn!("shutdown grace period expired; aborting requests in flight");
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
    /// Receives the full API once the node has started.
    apis: watch::Receiver<Api>,
    /// Becomes true at shutdown. The connection then closes after its current request.
    stopping: watch::Receiver<bool>,
}

impl Connection {
    /// Serves requests until the connection closes or times out.
    async fn serve(self) {
        let (stream, admission, bounds) = (self.stream.clone(), self.admission, self.bounds);
        let timed_out = async {
            match admission {
                Admission::Regular => stream.timed_out(bounds).await,
                Admission::Reserve => tokio::time::sleep(RESERVE_DEADLINE).await,
            }
        };
        match unless(pin!(self.converse()), pin!(timed_out)).await {
            Some(Ok(())) => {}
            Some(Err(error)) => tracing::debug!(%error, "connection failed"),
            None => tracing::debug!("connection closed: idle or write timeout"),
        }
    }

    async fn converse(self) -> io::Result<()> {
        let Self { stream, admission, tls, api, apis, stopping, .. } = self;
        match tls {
            Some(tls) => Box::pin(tls.serve(stream, admission, apis, stopping)).await,
            None => {
                Http1 { api: &api, socket: &stream, admission, stopping: &stopping, is_secure: false }
                    .serve(&mut stream.clone())
                    .await
            }
        }
    }
}

fn shared(stream: TcpStream) -> SharedStream {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "failed to set TCP_NODELAY");
    }
    SharedStream::new(stream)
}

fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionRefused
    )
}
