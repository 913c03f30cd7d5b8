//! The transport that callers hold.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use super::TcpOptions;
use super::accept::Acceptor;
use super::joining::Gatekeeper;
use super::peers::Peers;
use super::trust::PeerTrust;
use crate::address::host_and_port;
use crate::frame::LARGEST_PAYLOAD_BYTES;
use crate::{AddressError, HelloRefusal, Inbound, Introduction, NodeId, PeerAddress, Received, Transport};

/// A [`Transport`] over TCP. Dropping it closes all connections.
pub struct TcpTransport {
    /// Where it listens, and the task that does; empty as long as it does not.
    listening: OnceLock<(SocketAddr, AbortHandle)>,
    /// For frames to this node itself.
    inbound: mpsc::Sender<Received>,
    peers: Arc<Peers>,
    undeliverable: AtomicU64,
}

/// The transport cannot start.
#[derive(Debug, Error)]
pub enum BindError {
    /// It cannot listen.
    #[error("cannot listen for other nodes on {listen}: {source}")]
    Listen {
        /// Where it was to listen.
        listen: SocketAddr,
        /// Error of the operating system.
        source: io::Error,
    },
    /// Others could not reach it.
    #[error("others cannot reach this node: {0}")]
    Address(#[from] AddressError),
}

impl TcpTransport {
    /// Listens on `listen`, as the node that introduces itself like this, for nodes that give the proof that `trust` asks for. Port 0 lets the
    /// system choose one: see [`local_address`](Self::local_address). Must be called within a tokio runtime with IO and time.
    ///
    /// # Errors
    /// When `listen` cannot be listened on, or the address in the introduction is not `host:port` of at most 255 bytes.
    pub async fn bind(
        mut introduction: Introduction,
        listen: SocketAddr,
        trust: PeerTrust,
        options: TcpOptions,
    ) -> Result<(Self, Inbound), BindError> {
        // Before it listens, so that a mistake is told even when the port is taken.
        host_and_port(&introduction.address)?;
        let (listener, local_address) = listen_on(listen).await?;
        introduction.address = with_port(&introduction.address, local_address.port())?;
        let (transport, received) = Self::alone(introduction, trust, options)?;
        transport.accept(listener, local_address);
        Ok((transport, received))
    }

    /// A transport that others cannot reach yet: it opens no port before [`listen`](Self::listen). Must be called within a tokio runtime with IO
    /// and time.
    ///
    /// # Errors
    /// An address in the introduction that is not `host:port` of at most 255 bytes.
    pub fn alone(
        introduction: Introduction,
        trust: PeerTrust,
        mut options: TcpOptions,
    ) -> Result<(Self, Inbound), BindError> {
        host_and_port(&introduction.address)?;
        options.max_frame_bytes = options.max_frame_bytes.min(LARGEST_PAYLOAD_BYTES);
        let (inbound, received) = mpsc::channel(options.inbound_frames.max(1));
        let peers = Arc::new(Peers::new(introduction, trust, options));
        let transport = Self { listening: OnceLock::new(), inbound, peers, undeliverable: AtomicU64::new(0) };
        Ok((transport, received))
    }

    /// Listens from now on, unless it does already.
    ///
    /// # Errors
    /// When `listen` cannot be listened on.
    pub async fn listen(&self, listen: SocketAddr) -> Result<(), BindError> {
        if self.listening.get().is_none() {
            let (listener, local_address) = listen_on(listen).await?;
            self.accept(listener, local_address);
        }
        Ok(())
    }

    fn accept(&self, listener: TcpListener, local_address: SocketAddr) {
        let acceptor = Acceptor::new(Arc::clone(&self.peers), self.inbound.clone());
        let accepting = tokio::spawn(acceptor.run(listener)).abort_handle();
        if let Err((_, second)) = self.listening.set((local_address, accepting)) {
            second.abort();
        }
    }

    /// Where it listens; `None` while it does not.
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.listening.get().map(|(address, _)| *address)
    }

    /// The proof that it asks for, and gives.
    pub fn trust(&self) -> PeerTrust {
        PeerTrust::clone(&self.peers.trust().load())
    }

    /// Asks for this proof, and gives it, from the next connection on. Those that there are stay, unless a key by
    /// which they may have been made is not taken any more.
    pub fn set_trust(&self, trust: PeerTrust) {
        self.peers.set_trust(&Arc::new(trust));
    }

    /// Has `gatekeeper` decide from now on who joins with a token.
    pub fn set_gatekeeper(&self, gatekeeper: impl Gatekeeper) {
        self.peers.gatekeeper().store(Some(Arc::new(Box::new(gatekeeper))));
    }

    /// Frames to the node that were dropped because too many waited, since it became known.
    pub fn dropped_frames(&self, peer: NodeId) -> u64 {
        self.peers.dropped_frames(peer)
    }

    /// Frames that were dropped because their node is unknown or they are too large.
    pub fn undeliverable_frames(&self) -> u64 {
        self.undeliverable.load(Ordering::Relaxed)
    }

    fn count_undeliverable(&self) {
        self.undeliverable.fetch_add(1, Ordering::Relaxed);
    }
}

impl Transport for TcpTransport {
    fn send(&self, to: NodeId, frame: Bytes) {
        let limit_bytes = self.max_frame_bytes();
        if frame.len() > limit_bytes {
            tracing::error!(%to, bytes = frame.len(), limit_bytes, "dropped a frame that is too large");
            return self.count_undeliverable();
        }
        if to == self.peers.own().node {
            // As on the way to any node, a frame is lost when its receiver does not keep up.
            return drop(self.inbound.try_send(Received { from: to, frame }));
        }
        if !self.peers.push(to, frame) {
            self.count_undeliverable();
        }
    }

    fn max_frame_bytes(&self) -> usize {
        self.peers.options().max_frame_bytes
    }

    /// Does nothing for this node itself.
    fn connect(&self, peer: NodeId, peer_address: PeerAddress) {
        self.peers.connect(peer, peer_address);
    }

    fn reconnect(&self, peer: NodeId) {
        self.peers.reconnect(peer);
    }

    fn forget(&self, peer: NodeId) {
        self.peers.forget(peer);
    }

    fn refusal(&self, peer: NodeId) -> Option<HelloRefusal> {
        self.peers.refusal(peer)
    }
}

impl Drop for TcpTransport {
    fn drop(&mut self) {
        // Its connections hold the peers, and the peers the connections to them: all of them end with it.
        if let Some((_, accepting)) = self.listening.get() {
            accepting.abort();
        }
    }
}

async fn listen_on(listen: SocketAddr) -> Result<(TcpListener, SocketAddr), BindError> {
    let failed = |source| BindError::Listen { listen, source };
    let listener = TcpListener::bind(listen).await.map_err(failed)?;
    let local_address = listener.local_addr().map_err(failed)?;
    Ok((listener, local_address))
}

/// The address with the port that is listened on, if it names none.
fn with_port(address: &str, local_port: u16) -> Result<String, AddressError> {
    let address = match host_and_port(address)? {
        (host, 0) => format!("{host}:{local_port}"),
        (_, _) => address.to_owned(),
    };
    host_and_port(&address)?;
    Ok(address)
}
