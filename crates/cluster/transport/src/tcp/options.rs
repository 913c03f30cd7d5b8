//! Sizes and delays of the TCP transport.

use std::time::Duration;

/// Memory and time limits of a [`TcpTransport`](crate::TcpTransport). The defaults suit nodes in one data centre.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TcpOptions {
    /// The largest frame, in bytes, sent or taken. At most 4 GiB less a few bytes.
    pub max_frame_bytes: usize,
    /// Frames that may wait for one peer. Beyond it the oldest are dropped: by then they are late anyway.
    pub queued_frames_per_peer: usize,
    /// Bytes of frames that may wait for one peer, likewise; the newest frame may always wait.
    pub queued_bytes_per_peer: usize,
    /// Frames that arrived and may wait to be read. Beyond it peers are made to wait.
    pub inbound_frames: usize,
    /// Pause after a connection was lost or refused before the next one is tried; doubles with each failure.
    pub reconnect_first: Duration,
    /// Longest such pause.
    pub reconnect_last: Duration,
    /// Longest time that sent bytes may stay unacknowledged until the connection counts as dead and is made anew; likewise how long
    /// a peer may take nothing, being overloaded, while frames wait for it. Where the system knows `TCP_USER_TIMEOUT`.
    pub unacknowledged_timeout: Duration,
    /// Idle time of a connection before the other end is probed, in whole seconds.
    pub keepalive_idle: Duration,
    /// Pause after an unanswered probe before the next one is sent, in whole seconds.
    pub keepalive_interval: Duration,
    /// Unanswered probes after which a connection counts as dead. Where `unacknowledged_timeout` works it counts as dead at
    /// the first probe that is not answered within that.
    pub keepalive_probes: u32,
    /// Deadline of a host to answer that it listens: its kernel does, however busy the node is. One that is away answers nothing, and
    /// is tried again soon, so that it is found within a second when it is back.
    pub connect_timeout: Duration,
    /// Deadline of connecting and introducing, each way.
    pub handshake_timeout: Duration,
    /// Nodes that may be known at once. Further ones that introduce themselves are refused; for those that are told with
    /// [`connect`](crate::Transport::connect) there is always room.
    pub known_nodes: usize,
    /// Connections whose other end has not proven yet that it belongs here. Beyond it the oldest is closed of the address that has
    /// the most, so that nobody keeps a node out by connecting and saying nothing.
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
