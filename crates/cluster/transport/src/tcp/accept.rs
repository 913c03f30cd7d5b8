//! Accepts, authenticates and reads inbound peer connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::joining::{answer_joiner, joining_instance};
use super::peers::{InboundSession, Peers};
use super::pending_handshakes::{PendingHandshake, PendingHandshakes};
use super::proof::Proof;
use super::socket::set_options;
use super::stream::{ConnectionError, Ends, FrameReader, WriteEnd, write_frames};
use super::trust::PeerTrust;
use crate::claim::TokenClaim;
use crate::hello::Hello;
use crate::probe_frames::{encode_probe_response, is_probe, with_standing};
use crate::rejection::encode_verdict;
use crate::{HelloRejection, Instance, NodeId, Received};

/// Backoff after `accept` fails, for example because of too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How long to wait for the connections of an earlier process with the same data to close. This is shorter than the
/// peer's handshake timeout.
const COPY_PATIENCE: Duration = Duration::from_millis(1_500);
const COPY_PAUSE: Duration = Duration::from_millis(10);

/// Timeout for the cluster to authorize a joining node.
const JOIN_DEADLINE: Duration = Duration::from_secs(10);

/// Accepts connections and forwards their frames to the inbound queue.
#[derive(Clone)]
pub(super) struct Acceptor {
    peers: Arc<Peers>,
    inbound: mpsc::Sender<Received>,
    handshakes: PendingHandshakes,
}

/// Outcome of a handshake.
enum HandshakeOutcome {
    /// A probe, which only requested this node's identity.
    Asker,
    /// A node that is joining with a token, and the ID of its data directory.
    Joiner(Ends, TokenClaim, Instance),
    /// An admitted peer and its connection.
    Node(InboundSession, Ends),
}

impl Acceptor {
    pub(super) fn new(peers: Arc<Peers>, inbound: mpsc::Sender<Received>) -> Self {
        let handshakes = PendingHandshakes::new(peers.options().pending_handshakes);
        Self { peers, inbound, handshakes }
    }

    /// Accepts connections until aborted. Aborting also closes them.
    pub(super) async fn run(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, address)) => {
                        let handshake = self.handshakes.begin(address.ip());
                        connections.spawn(self.clone().serve(stream, address, handshake));
                    }
                    Err(error) => {
                        // Usually a temporary lack of file descriptors. Back off to avoid a busy loop.
                        tracing::warn!(%error, "failed to accept peer connection");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(_) = connections.join_next() => {}
            }
        }
    }

    async fn serve(
        self,
        stream: TcpStream,
        address: SocketAddr,
        (handshake, evicted): (PendingHandshake, oneshot::Receiver<()>),
    ) {
        let met = tokio::select! {
            Ok(()) = evicted => Err(ConnectionError::Evicted),
            met = timeout(self.peers.options().handshake_timeout, self.meet(stream, address, handshake)) => {
                met.unwrap_or(Err(ConnectionError::HandshakeTimeout))
            }
        };

        let ended = match met {
            Ok(HandshakeOutcome::Node(guest, ends)) => self.receive(guest, ends).await,
            Ok(HandshakeOutcome::Joiner(ends, token, instance)) => {
                return self.admit_joiner(ends, (token, instance), address).await;
            }
            Ok(HandshakeOutcome::Asker) => return tracing::debug!(%address, "responded to probe"),
            Err(ConnectionError::RejectedHere(rejection)) => {
                return self.peers.log_rejection((address.ip(), None), rejection);
            }
            Err(error) => return self.peers.log_stranger(address.ip(), &error),
        };
        match ended {
            ConnectionError::ClosedByPeer => tracing::info!(%address, "peer closed connection"),
            error => tracing::warn!(%address, %error, "closed peer connection"),
        }
    }

    /// Runs the inbound handshake for a peer, a joining node or a probe.
    async fn meet(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        handshake: PendingHandshake,
    ) -> Result<HandshakeOutcome, ConnectionError> {
        set_options(&stream, self.peers.options())?;
        let trust = self.peers.trust().load_full();
        let (mut ends, proof) = trust.accept(stream).await?;
        let first = ends.reader.next().await?;

        // The first handshake message could be a replay. An encrypted frame proves that the peer has the secret, so the
        // connection is now exempt from eviction.
        drop(handshake);
        if let Proof::Token(token) = proof {
            let instance = joining_instance(&first).ok_or(ConnectionError::RejectedHere(HelloRejection::NotANode))?;
            return Ok(HandshakeOutcome::Joiner(ends, token, instance));
        }
        if is_probe(&first) {
            ends.write([with_standing(&encode_probe_response(self.peers.own()), self.peers.standing())]).await?;
            return Ok(HandshakeOutcome::Asker);
        }

        let admitted = self.admit(first, &proof, address).await;
        let verdict = admitted.as_ref().map(|_| ()).map_err(|error| *error);
        ends.write([encode_verdict(verdict)]).await?;
        let guest = admitted.map_err(ConnectionError::RejectedHere)?;

        // Allow full-size frames only now that the peer is identified.
        ends.reader.set_max_frame_bytes(self.peers.options().max_frame_bytes);
        Ok(HandshakeOutcome::Node(guest, ends))
    }

    async fn admit(&self, first: Bytes, proof: &Proof, address: SocketAddr) -> Result<InboundSession, HelloRejection> {
        let hello = Hello::decode(first)?;
        proof.check(&hello, self.peers.known_host(hello.from).as_deref())?;
        let begun = Instant::now();
        loop {
            match self.peers.admit(&hello) {
                // Usually the node has restarted, and its old connections have not been detected as closed yet.
                Err(HelloRejection::CopiedData) if begun.elapsed() < COPY_PATIENCE => sleep(COPY_PAUSE).await,
                admitted => {
                    if let Ok(guest) = &admitted {
                        self.peers.end_rejections(address.ip(), guest.node);
                    }
                    return admitted;
                }
            }
        }
    }

    /// Sends the cluster keys to a joining node if its token is accepted.
    async fn admit_joiner(&self, ends: Ends, joiner: (TokenClaim, Instance), address: SocketAddr) {
        let trust = self.peers.trust().load_full();
        let PeerTrust::Keys(keys) = &*trust else { return };
        let Some(gatekeeper) = self.peers.gatekeeper().load_full() else { return };
        let joined = timeout(JOIN_DEADLINE, answer_joiner(ends, joiner, &**gatekeeper, (self.peers.own(), keys)));
        match joined.await.unwrap_or(Err(ConnectionError::HandshakeTimeout)) {
            Ok(()) => tracing::info!(%address, "accepted join token and sent cluster key"),
            Err(error) => tracing::warn!(%address, %error, "failed to admit node with join token"),
        }
    }

    async fn receive(&self, mut guest: InboundSession, Ends { reader, mut writer }: Ends) -> ConnectionError {
        let doubted = Arc::clone(&guest.doubted);
        tokio::select! {
            biased;
            _ = &mut guest.closed => ConnectionError::SentAway,
            error = self.pass_on(guest.node, reader) => error,
            error = async { loop {
                doubted.notified().await;
                if let Err(error) = doubt(&mut writer).await {
                    return error;
                }
            } } => error,
        }
    }

    /// Forwards frames until the connection closes. A full inbound queue applies backpressure to the sender.
    async fn pass_on(&self, from: NodeId, mut reader: FrameReader) -> ConnectionError {
        loop {
            let frame = match reader.next().await {
                Ok(frame) => frame,
                Err(error) => return error,
            };
            if self.inbound.send(Received { from, frame }).await.is_err() {
                return ConnectionError::ClosedByPeer;
            }
        }
    }
}

/// Sends an empty frame as a liveness probe. The kernel closes the connection if it is not acknowledged.
async fn doubt(writer: &mut WriteEnd) -> Result<(), ConnectionError> {
    Ok(write_frames(writer, [Bytes::new()]).await?)
}
