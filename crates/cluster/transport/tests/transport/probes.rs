//! Tests probing an address for its node's identity.

#![expect(clippy::disallowed_types, reason = "these tests play something else than a node")]

use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tollgate_transport::{PeerTrust, ProbeError, ProbedNode, Transport, probe};

use crate::nodes::{CLUSTER, LOOPBACK, ONE, OTHER, address_of, peer_address, reach, start};

const LONG: Duration = Duration::from_secs(20);

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind(LOOPBACK).await.expect("loopback can be listened on");
    let address = listener.local_addr().expect("it is bound").to_string();
    (listener, address)
}

/// Probe of something that answers with `bytes`, and closes the connection.
async fn probe_server_sending(bytes: Vec<u8>) -> Result<ProbedNode, ProbeError> {
    let (listener, address) = listen().await;
    let answering = async {
        let (mut stream, _) = listener.accept().await.expect("someone connects");
        stream.write_all(&bytes).await.expect("it is read");
        stream.shutdown().await.expect("it is open");
        stream
    };
    tokio::join!(probe(&address, &PeerTrust::Everybody, LONG), answering).0
}

#[tokio::test]
async fn a_probe_returns_the_nodes_identity() {
    let (one, mut to_one) = start(ONE).await;
    let address = address_of(&one).to_string();
    for _ in 0..2 {
        let introduced = probe(&address, &PeerTrust::Everybody, LONG).await.expect("it is there");
        assert_eq!(introduced, ProbedNode { cluster: CLUSTER, node: ONE });
    }
    let (other, _to_other) = start(OTHER).await;
    other.connect(ONE, peer_address(&one, None));
    assert_eq!(reach(&other, ONE, &mut to_one).await.from, OTHER);
}

#[tokio::test]
async fn a_closed_port_is_a_connection_error() {
    let (listener, address) = listen().await;
    drop(listener);
    let error = probe(&address, &PeerTrust::Everybody, LONG).await.expect_err("nothing listens there");
    assert!(matches!(error, ProbeError::CannotConnect { .. }));
    assert!(error.to_string().starts_with(&format!("cannot connect to {address}: Connection refused")), "{error}");
    let error = probe("no port", &PeerTrust::Everybody, LONG).await.expect_err("it is no address");
    assert!(error.to_string().starts_with("cannot connect to no port: "), "{error}");
}

#[tokio::test]
async fn a_silent_server_times_out() {
    // The system accepts connections for it, and nobody reads them.
    let (_listener, address) = listen().await;
    let error = probe(&address, &PeerTrust::Everybody, Duration::from_millis(10)).await.expect_err("nobody answers");
    assert_eq!(error.to_string(), format!("no response from {address} within 10ms"));
}

#[tokio::test]
async fn a_server_that_is_not_a_node_is_reported() {
    for bytes in [&b""[..], b"HTTP/1.1 400 Bad Request\r\n\r\n", &[1, 0, 0, 0, 1], &[6, 0, 0, 0, 1, 0, 1, 0, 0, 0]] {
        let asked = probe_server_sending(bytes.to_vec()).await;
        assert!(matches!(asked, Err(ProbeError::NotANode { .. })), "{asked:?} after {bytes:?}");
    }
}

#[tokio::test]
async fn another_protocol_version_is_reported() {
    let answer = [&[13, 0, 0, 0, 1][..], b"tollhere", &[9, 0, 0, 0]].concat();
    let asked = probe_server_sending(answer).await;
    assert!(matches!(asked, Err(ProbeError::OtherProtocol { theirs: 9, .. })), "{asked:?}");
}
