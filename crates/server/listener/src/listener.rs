//! Accepts connections and closes those that time out.
#![expect(clippy::disallowed_types, reason = "this is where the server owns its listener")]

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tollgate_config::Connections;
use tollgate_node::turns::Turns;
use tollgate_telemetry::{RejectedCommands, Telemetry};

use crate::client_io::ClientIo;
use crate::connection_table::{Admission, ConnectionTable};
use crate::handshake_failures::HandshakeFailures;
use crate::interrupt::unless;
use crate::protocol::{Client, Protocol};
use crate::shared_stream::SharedStream;
use crate::tls::Tls;
use crate::wrong_settings::{Ended, Handshake};

/// Length of the kernel's accept queue. With the default of 128, a burst makes clients wait a second to retry.
const BACKLOG: u32 = 4_096;

/// Maximum lifetime of a reserve connection.
const RESERVE_DEADLINE: Duration = Duration::from_secs(10);

/// Backoff after an `accept` error that affects all connections, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A bound port that does not listen yet. Connections are refused, so clients fail over while the node starts.
pub struct Port {
    socket: TcpSocket,
    address: SocketAddr,
}

impl Port {
    /// Binds `address`.
    ///
    /// # Errors
    /// Fails if the address is in use or is not local.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        Ok(Self { address: socket.local_addr()?, socket })
    }

    /// Returns the local address, including the assigned port if port 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts listening. If `tls` is set, clients must use TLS.
    ///
    /// # Errors
    /// Fails if another socket has started listening on the address since it was bound.
    pub fn listen(self, tls: Option<Tls>) -> io::Result<Listener> {
        Ok(Listener { listener: self.socket.listen(BACKLOG)?, tls })
    }
}

/// The TCP listener of one protocol.
pub struct Listener {
    listener: TcpListener,
    tls: Option<Tls>,
}

impl Listener {
    /// Accepts connections until `stop` resolves, then closes the port and waits for its connections to end.
    pub fn serve(
        self,
        protocol: Arc<dyn Protocol>,
        table: Arc<ConnectionTable>,
        telemetry: &Telemetry,
        mut stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        let metrics = telemetry.connections(protocol.name());
        let handshake_failures = Arc::new(HandshakeFailures::new(protocol.name(), metrics.clone()));
        let rejected = Arc::clone(telemetry.rejected_commands());
        Box::pin(async move {
            let stopping = watch::Sender::new(false);
            let permits = table.register_listener();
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
                        let open = metrics.opened(slot.admission == Admission::Reserve);
                        let connection = Connection {
                            stream,
                            admission: slot.admission,
                            bounds: table.bounds,
                            tls: self.tls.clone(),
                            handshake_failures: Arc::clone(&handshake_failures),
                            rejected: Arc::clone(&rejected),
                            protocol: Arc::clone(&protocol),
                            stopping: stopping.subscribe(),
                            turns: Arc::clone(&table.turns),
                        };
                        tokio::spawn(table.turns.take(Box::pin(async move {
                            connection.serve().await;
                            drop((slot, permit, open));
                        })));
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
            stopping.closed().await;
        })
    }
}

/// One client's connection.
struct Connection {
    stream: SharedStream,
    admission: Admission,
    bounds: Connections,
    tls: Option<Tls>,
    handshake_failures: Arc<HandshakeFailures>,
    rejected: Arc<RejectedCommands>,
    protocol: Arc<dyn Protocol>,
    /// Becomes true at shutdown. The connection then closes after its current request.
    stopping: watch::Receiver<bool>,
    turns: Arc<Turns>,
}

impl Connection {
    /// Serves requests until the connection closes or times out.
    async fn serve(self) {
        let protocol = self.protocol.name();
        let timed_out = async {
            match self.admission {
                Admission::Regular => self.stream.timed_out(self.bounds).await,
                Admission::Reserve => tokio::time::sleep(RESERVE_DEADLINE).await,
            }
        };
        let mut handshake = if self.tls.is_some() { Handshake::Passed } else { Handshake::Absent };
        match unless(pin!(self.converse(&mut handshake)), pin!(timed_out)).await {
            Some(Ok(())) => {}
            Some(Err(error)) => tracing::debug!(protocol, %error, "connection failed"),
            None => tracing::debug!(protocol, "connection closed: idle or write timeout"),
        }

        if let Some(opening) = self.stream.opening() {
            let (address, is_redis_port) = (self.stream.client_address(), self.protocol.is_redis());
            Ended { address, opening, is_redis_port, handshake }.report(&self.rejected);
        }
    }

    async fn converse(&self, handshake: &mut Handshake) -> io::Result<()> {
        let (socket, mut stopping) = (self.stream.clone(), self.stopping.clone());
        let io = match &self.tls {
            None => ClientIo::Plain(socket.clone()),
            Some(tls) => tokio::select! {
                accepted = Box::pin(tls.accept(&socket, self.protocol.alpn())) => {
                    if let Err(error) = &accepted {
                        *handshake = Handshake::Failed;
                        self.handshake_failures.report(socket.client_address(), error);
                    }
                    let Some(io) = accepted? else { return Ok(()) };
                    io
                }
                _ = stopping.wait_for(|stopping| *stopping) => return Ok(()),
            },
        };
        Arc::clone(&self.protocol)
            .serve(Client { io, socket, admission: self.admission, stopping, turns: Arc::clone(&self.turns) })
            .await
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
