//! The production transport: one connection per peer and direction.
//!
//! Each node connects to each peer it knows and sends over that connection; what it receives comes over the connections
//! that peers made to it. A connection starts with a proof that both belong together (`trust`), by which it is protected
//! from then on, then comes a hello and a verdict on it (`hello`, `refusal`), and then frames, one way. Who connects is known
//! from then on as well, so that answers find their way.

#![expect(clippy::disallowed_types, reason = "this is the crate that owns the sockets between nodes")]

mod accept;
mod certificates;
mod connect;
mod failures;
mod joining;
mod noise;
mod options;
mod peer_queue;
mod peers;
mod pending_handshakes;
mod proof;
mod refusal_log;
mod roster;
mod sealed;
mod socket;
mod stream;
mod tcp_transport;
mod trust;
mod who;

pub use certificates::PeerCertificates;
pub use joining::{Gatekeeper, Welcome, join};
pub use options::TcpOptions;
pub use tcp_transport::{BindError, TcpTransport};
pub use trust::PeerTrust;
pub use who::{ProbeError, probe};
