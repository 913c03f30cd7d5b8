//! A test client that speaks the peer protocol without being a cluster member.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use tollgate_test_support::wait::until;
use tollgate_transport::{
    Calls, CallsOptions, Handler, HelloRejection, Instance, Introduction, NodeId, PeerAddress, PeerTrust, TcpOptions,
    TcpTransport, Transport, probe,
};

const SOON: Duration = Duration::from_secs(10);

/// A node that nobody invited.
pub(crate) struct Intruder {
    transport: std::sync::Arc<TcpTransport>,
    calls: Calls,
}

/// Answers nothing.
struct Silent;

impl Handler for Silent {
    fn request(&self, _from: NodeId, _request: Bytes) -> impl Future<Output = Bytes> + Send + 'static {
        std::future::pending()
    }

    fn notice(&self, _from: NodeId, _notice: Bytes) {}
}

impl Intruder {
    /// Introduces itself as this node to the one at `peer`, of whose cluster it knows as much as that tells to everybody.
    pub(crate) async fn come(node: u64, target: u64, peer: &str, trust: PeerTrust) -> Self {
        let there = probe(peer, &PeerTrust::Everybody, SOON).await;
        let introduction = Introduction {
            cluster: there.map_or(tollgate_transport::ClusterId(1), |there| there.cluster),
            node: NodeId(node),
            instance: Instance(fastrand::u128(..)),
            incarnation: fastrand::u64(..),
            address: "127.0.0.1:0".to_owned(),
        };
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let bound = TcpTransport::bind(introduction, listen, trust, TcpOptions::default()).await;
        let (transport, inbound) = bound.expect("loopback can be listened on");
        let transport = std::sync::Arc::new(transport);
        transport.connect(NodeId(target), PeerAddress { address: peer.to_owned(), instance: None });
        let calls = Calls::start(std::sync::Arc::clone(&transport) as _, inbound, 1, CallsOptions::default(), Silent);
        Self { transport, calls }
    }

    /// Waits until it is refused, and returns why.
    pub(crate) async fn refused(&self, target: u64) -> HelloRejection {
        let refusal = || self.transport.rejection(NodeId(target));
        until("the intruder is refused", SOON, async || refusal().is_some()).await;
        refusal().expect("it was just there")
    }

    /// Answer of a node to a request; `None` if there is none within a second.
    pub(crate) async fn ask(&self, target: u64, request: Vec<u8>) -> Option<Bytes> {
        self.calls.call(NodeId(target), Bytes::from(request), Duration::from_secs(1)).await.ok()
    }
}
