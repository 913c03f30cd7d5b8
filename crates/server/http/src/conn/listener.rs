//! Accepts connections, and closes those that time out.
//!
//! hyper is driven directly, because `axum::serve` leaves Nagle's algorithm on, which costs 40 ms stalls, and sets no time for
//! a request's head to arrive.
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
        tracing::debug!(%error, "Nagle's algorithm stays on for a connection");
    }
    SharedStream::new(stream)
}

fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionRefused
    )
}
