//! Messaging between the nodes of a cluster.
//!
//! The lower layer, [`Transport`], is one-way, unordered and lossy, so a simulated network can implement it.
//! [`TcpTransport`] is the production implementation and the only code that opens sockets between nodes.
//! The upper layer, [`Calls`], adds requests, responses, deadlines and one-way notices to any transport.
//!
//! The feature `testing` adds `MemoryNetwork`, which connects nodes within one process.
//!
//! # Invariants
//!
//! - Frames may be lost, duplicated or reordered.
//! - Sending never waits. Each peer's queue is bounded, and drops its oldest frames.
//! - A call accepts only its first response, and ignores one that arrives after its deadline.

mod address;
mod calls;
mod claim;
mod cluster_key;
mod frame;
mod hello;
#[cfg(feature = "testing")]
mod memory;
mod message;
mod node;
mod probe_frames;
mod rejection;
mod tcp;
mod transport;

pub use address::AddressError;
pub use calls::{CallError, Calls, CallsOptions, Handler};
pub use cluster_key::{ClusterKey, ClusterKeys, JoinToken, KeyError};
pub use hello::PROTOCOL_VERSION;
#[cfg(feature = "testing")]
pub use memory::{MemoryNetwork, MemoryTransport};
pub use node::{ClusterId, Instance, Introduction, NodeId};
pub use probe_frames::{ProbedNode, Standing};
pub use rejection::HelloRejection;
pub use tcp::{
    BindError, CallerPort, ForeignCaller, Gatekeeper, PeerCertificates, PeerTrust, ProbeError, TcpOptions,
    TcpTransport, Welcome, join, probe, probe_standing,
};
pub use transport::{Inbound, PeerAddress, Received, Transport};

/// A fuzzing entry point that runs every parser reachable by an unauthenticated peer.
#[cfg(fuzzing)]
pub fn read_as_stranger(bytes: &[u8]) {
    let mut stream = bytes::BytesMut::from(bytes);
    while let Ok(Some(first)) = frame::decode(&mut stream, 1024) {
        if let Ok(hello) = hello::Hello::decode(first.clone()) {
            assert!(first.starts_with(&hello.encode()), "hello does not round-trip: {hello:?}");
        }
        if let Ok(claim) = claim::Claim::decode(&first) {
            assert_eq!(claim::Claim::decode(&claim.encode()), Ok(claim));
        }
        let _ = rejection::decode_verdict(&first);
        let _ = probe_frames::decode_standing(&first);
        let _ = probe_frames::decode_probe_response(first);
    }
    if let Ok(text) = std::str::from_utf8(bytes) {
        drop((text.parse::<JoinToken>(), text.parse::<ClusterKeys>()));
    }
}
