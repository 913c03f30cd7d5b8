//! The production transport, with one TCP connection per peer and direction.
//!
//! Each node sends on its outbound connections and receives on its inbound ones. A connection starts with mutual
//! authentication (`trust`), which also secures the later traffic. A hello and its verdict follow (`hello`, `rejection`),
//! and then frames flow in one direction. The hello registers the sender's address, so responses can reach it.

#![expect(clippy::disallowed_types, reason = "this is the crate that owns the sockets between nodes")]

mod accept;
mod callers;
mod certificates;
mod connect;
mod failures;
mod joining;
mod noise;
mod options;
mod peer_queue;
mod peers;
mod pending_handshakes;
mod probing;
mod proof;
mod rejection_log;
mod roster;
mod sealed;
mod socket;
mod stream;
mod tcp_transport;
mod trust;

pub use callers::{CallerPort, ForeignCaller};
pub use certificates::PeerCertificates;
pub use joining::{Gatekeeper, Welcome, join};
pub use options::TcpOptions;
pub use probing::{ProbeError, probe, probe_standing};
pub use tcp_transport::{BindError, TcpTransport};
pub use trust::PeerTrust;
