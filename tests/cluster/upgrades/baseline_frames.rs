//! Tests wire compatibility with peer frames recorded from the baseline release: a hello, and sample requests and
//! notices.
#![expect(clippy::disallowed_types, reason = "frames are played into a socket")]

use std::io;

use bytes::Buf;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tollgate_peers::messaging::wire::{Notice, Request};
use tollgate_raft::codec::{decode, encode};
use tollgate_test_support::cluster::{READY, places};
use tollgate_transport::{ClusterId, Instance, Introduction, NodeId, PeerTrust, TcpOptions, TcpTransport};

use super::fixture;

const FRAMES: &str = "frames.bin";

/// The layout of the baseline, written down here so that a change of the product's constants is noticed. Offsets are in bytes.
const FRAME_HEADER: usize = 5;
const MESSAGE_HEADER: usize = 17;
const CLUSTER_IN_HELLO: usize = FRAME_HEADER + 12;
const REQUEST: u8 = 1;

/// The next frame, with its header.
async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = stream.read_u32_le().await?;
    let mut rest = vec![0; length as usize];
    stream.read_exact(&mut rest).await?;
    Ok([&length.to_le_bytes(), rest.as_slice()].concat())
}

/// The hello, and the frames after it.
async fn kept() -> (Vec<u8>, Vec<Vec<u8>>) {
    let bytes = std::fs::read(fixture(FRAMES)).expect("it is kept");
    let (mut stream, mut frames) = (bytes.as_slice(), Vec::new());
    while !stream.is_empty() {
        frames.push(read_frame(&mut stream).await.expect("it is whole"));
    }
    assert!(frames.len() > 20, "{} frames", frames.len());
    (frames.remove(0), frames)
}

#[tokio::test]
async fn frames_of_the_baseline_are_accepted_and_encoded_again_to_the_same_bytes() {
    let (hello, frames) = kept().await;
    let address = places(1).remove(0).peer;
    let cluster = ClusterId((&hello[CLUSTER_IN_HELLO..]).get_u128_le());
    let own =
        Introduction { cluster, node: NodeId(2), instance: Instance(1), incarnation: 1, address: address.clone() };
    let bound =
        TcpTransport::bind(own, address.parse().expect("an address"), PeerTrust::Everybody, TcpOptions::default());
    let (_transport, mut inbound) = bound.await.expect("the port is free");

    let mut stream = TcpStream::connect(address).await.expect("it listens");
    stream.write_all(&hello).await.expect("it reads");
    assert_eq!(read_frame(&mut stream).await.expect("it answers")[FRAME_HEADER], 0, "the hello is refused");

    // Equal bytes mean that the baseline can read what this release sends, too.
    for frame in frames {
        stream.write_all(&frame).await.expect("it reads");
        let message = timeout(READY, inbound.recv()).await.ok().flatten().expect("it is delivered").frame;
        let body = &message[MESSAGE_HEADER..];
        let again = match message[0] {
            REQUEST => decode::<Request>(body).map(|request| encode(&request)),
            _ => decode::<Notice>(body).map(|notice| encode(&notice)),
        };
        assert_eq!(again.expect("it can be read"), body);
    }
}

#[tokio::test]
async fn a_message_of_another_encoding_is_refused_with_the_way_out() {
    let mut body = kept().await.1.remove(0).split_off(FRAME_HEADER + MESSAGE_HEADER);
    body[0] = u8::MAX;
    let error = decode::<Request>(&body).expect_err("it is of another release").to_string();
    assert!(error.contains("format 255") && error.contains("run the version that wrote it"), "{error}");
}
