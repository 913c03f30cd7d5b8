//! The interface between a listener and the protocol that it serves.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tollgate_node::turns::Turns;

use crate::client_io::ClientIo;
use crate::connection_table::Admission;
use crate::shared_stream::SharedStream;

/// A protocol that clients speak on a port.
pub trait Protocol: Send + Sync {
    /// The protocol's name in logs and metrics.
    fn name(&self) -> &'static str;

    /// Returns whether the port is for Redis clients.
    fn is_redis(&self) -> bool {
        false
    }

    /// The identifiers to offer in a TLS handshake (RFC 7301), most preferred first. May be empty.
    fn alpn(&self) -> &'static [&'static [u8]];

    /// Serves one connection until it ends. The listener drops the future at the idle timeout or the write timeout.
    fn serve(self: Arc<Self>, client: Client) -> BoxFuture<'static, io::Result<()>>;
}

/// An accepted connection, after the TLS handshake if there is one.
pub struct Client {
    /// The byte stream. TLS buffers writes, so flush after each response.
    pub io: ClientIo,
    /// The underlying socket. The protocol must mark its requests here, or the connection counts as idle.
    pub socket: SharedStream,
    /// Whether the connection is within the connection limits.
    pub admission: Admission,
    /// Becomes true at shutdown. The connection should then close after its requests in flight.
    pub stopping: watch::Receiver<bool>,
    /// The connection takes these turns. So must any task that the protocol spawns for a request.
    pub turns: Arc<Turns>,
}
