//! Size and timing options for the TCP transport.

use std::time::Duration;

/// Memory and time limits of a [`TcpTransport`](crate::TcpTransport). The defaults suit nodes in one data centre.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TcpOptions {
    /// The maximum size of a sent or received frame, in bytes. Capped at just under 4 GiB.
    pub max_frame_bytes: usize,
    /// The maximum number of frames queued for one peer. On overflow, the oldest frames are dropped as stale.
    pub queued_frames_per_peer: usize,
    /// The maximum number of bytes queued for one peer. On overflow, the oldest frames are dropped, but never the
    /// newest.
    pub queued_bytes_per_peer: usize,
    /// The capacity of the inbound queue, in frames. A full queue applies backpressure to peers.
    pub inbound_frames: usize,
    /// The initial reconnect backoff after a lost or rejected connection. Doubles with each failure.
    pub reconnect_first: Duration,
    /// The maximum reconnect backoff.
    pub reconnect_last: Duration,
    /// How long sent data may stay unacknowledged, or an overloaded peer may accept no data, before the transport
    /// reconnects. Requires `TCP_USER_TIMEOUT` support.
    pub unacknowledged_timeout: Duration,
    /// Idle time of a connection before the other end is probed, in whole seconds.
    pub keepalive_idle: Duration,
    /// The interval between keepalive probes, in whole seconds.
    pub keepalive_interval: Duration,
    /// The number of failed probes after which a connection is closed. Where `unacknowledged_timeout` is supported, the
    /// first probe that exceeds it closes the connection.
    pub keepalive_probes: u32,
    /// The TCP connect timeout. It can be short because the peer's kernel responds even if the node is busy. Quick
    /// retries detect a recovered host within a second.
    pub connect_timeout: Duration,
    /// The timeout for connecting and completing the handshake, in either direction.
    pub handshake_timeout: Duration,
    /// The maximum number of known nodes. Beyond it, connections from unknown nodes are rejected. Nodes registered with
    /// [`connect`](crate::Transport::connect) are always accepted.
    pub known_nodes: usize,
    /// The maximum number of unauthenticated connections. On overflow, the address with the most connections loses its
    /// oldest one, so idle connections cannot lock out other nodes.
    pub pending_handshakes: usize,
}

impl Default for TcpOptions {
    fn default() -> Self {
        Self {
            max_frame_bytes: 16 << 20,
            queued_frames_per_peer: 4096,
            queued_bytes_per_peer: 64 << 20,
            inbound_frames: 1024,
            reconnect_first: Duration::from_millis(50),
            reconnect_last: Duration::from_millis(500),
            unacknowledged_timeout: Duration::from_secs(2),
            keepalive_idle: Duration::from_secs(5),
            keepalive_interval: Duration::from_secs(1),
            keepalive_probes: 3,
            connect_timeout: Duration::from_millis(500),
            handshake_timeout: Duration::from_secs(2),
            known_nodes: 128,
            pending_handshakes: 64,
        }
    }
}
