//! The hello frame, which identifies the connecting node at the start of each peer connection.
//!
//! The format is little-endian:
//! `magic | u32 protocol | u128 cluster | u64 from | u64 to | u128 instance | u64 incarnation | u8 length | address`.
//!
//! `instance` identifies the sender's data directory, `incarnation` identifies its process, and `address` is its
//! advertised address. The receiver responds with a verdict (see `rejection`), so both sides can report the reason for a
//! rejection.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::address::host_and_port;
use crate::claim::Claim;
use crate::{ClusterId, HelloRejection, Instance, Introduction, NodeId};

/// The version of the peer protocol. Nodes communicate only if their versions match.
pub const PROTOCOL_VERSION: u32 = 3;

const MAGIC: [u8; 8] = *b"tollgate";

/// The identity that a connecting node sends, in the current protocol version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) cluster: ClusterId,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) instance: Instance,
    pub(crate) incarnation: u64,
    /// The sender's advertised address.
    pub(crate) address: String,
}

impl Hello {
    /// Creates the hello that this node sends to `to`.
    pub(crate) fn new(own: &Introduction, to: NodeId) -> Self {
        let Introduction { cluster, node: from, instance, incarnation, address } = own.clone();
        Self { cluster, from, to, instance, incarnation, address }
    }

    /// Returns the host of the advertised address.
    pub(crate) fn host(&self) -> &str {
        host_and_port(&self.address).map_or("", |(host, _)| host)
    }

    /// Encodes the hello. The address must already be validated.
    pub(crate) fn encode(&self) -> Bytes {
        let address_bytes = u8::try_from(self.address.len()).expect("the address of a node is checked when it starts");
        let mut bytes = BytesMut::new();
        bytes.put_slice(&MAGIC);
        bytes.put_u32_le(PROTOCOL_VERSION);
        bytes.put_u128_le(self.cluster.0);
        bytes.put_u64_le(self.from.0);
        bytes.put_u64_le(self.to.0);
        bytes.put_u128_le(self.instance.0);
        bytes.put_u64_le(self.incarnation);
        bytes.put_u8(address_bytes);
        bytes.put_slice(self.address.as_bytes());
        bytes.freeze()
    }

    /// Decodes a hello and ignores trailing bytes. The version comes first, so a mismatch is detected regardless of the
    /// remaining layout.
    pub(crate) fn decode(mut bytes: Bytes) -> Result<Self, HelloRejection> {
        if Claim::is_begun(&bytes) {
            return Err(HelloRejection::NoKey);
        }
        if !bytes.starts_with(&MAGIC) {
            return Err(HelloRejection::NotANode);
        }
        bytes.advance(MAGIC.len());
        match bytes.try_get_u32_le() {
            Ok(PROTOCOL_VERSION) => Self::decode_fields(bytes).ok_or(HelloRejection::NotANode),
            Ok(theirs) => Err(HelloRejection::OtherProtocol { theirs }),
            Err(_) => Err(HelloRejection::NotANode),
        }
    }

    fn decode_fields(mut bytes: Bytes) -> Option<Self> {
        Some(Self {
            cluster: ClusterId(bytes.try_get_u128_le().ok()?),
            from: NodeId(bytes.try_get_u64_le().ok()?),
            to: NodeId(bytes.try_get_u64_le().ok()?),
            instance: Instance(bytes.try_get_u128_le().ok()?),
            incarnation: bytes.try_get_u64_le().ok()?,
            address: decode_address(bytes)?,
        })
    }

    /// Checks that the hello is addressed to this node and comes from another node in the same cluster.
    pub(crate) fn check(&self, own: &Introduction) -> Result<(), HelloRejection> {
        if self.cluster != own.cluster {
            return Err(HelloRejection::OtherCluster);
        }

        // An equal instance is handled below: this node may have its own address configured as a peer's.
        if self.from == own.node && self.instance != own.instance {
            return Err(HelloRejection::NumberTaken);
        }

        if self.to != own.node {
            return Err(HelloRejection::OtherNode);
        }

        // A node never connects to its own number, so the sender must be running on a copy of this node's data.
        if self.from == own.node {
            return Err(HelloRejection::NumberTaken);
        }

        Ok(())
    }
}

fn decode_address(mut bytes: Bytes) -> Option<String> {
    let address_bytes = usize::from(bytes.try_get_u8().ok()?);
    let address = std::str::from_utf8(bytes.get(..address_bytes)?).ok()?;
    let (_, port) = host_and_port(address).ok()?;
    (port != 0).then(|| address.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own() -> Introduction {
        let address = "node-2.example:7000".to_owned();
        Introduction { cluster: ClusterId(7), node: NodeId(2), instance: Instance(u128::MAX), incarnation: 1, address }
    }

    fn hello() -> Hello {
        let address = "node-1.example:7000".to_owned();
        let (cluster, node, instance) = (ClusterId(7), NodeId(1), Instance(5));
        let other = Introduction { cluster, node, instance, incarnation: 2, address };
        Hello::new(&other, NodeId(2))
    }

    #[test]
    fn only_a_hello_that_fits_is_welcome() {
        let myself = Hello { from: NodeId(2), instance: own().instance, ..hello() };
        let cases = [
            (hello(), Ok(())),
            (Hello { cluster: ClusterId(8), ..hello() }, Err(HelloRejection::OtherCluster)),
            (Hello { to: NodeId(3), ..hello() }, Err(HelloRejection::OtherNode)),
            (Hello { from: NodeId(2), to: NodeId(3), ..hello() }, Err(HelloRejection::NumberTaken)),
            (Hello { from: NodeId(2), ..hello() }, Err(HelloRejection::NumberTaken)),
            (Hello { to: NodeId(3), ..myself.clone() }, Err(HelloRejection::OtherNode)),
            (myself, Err(HelloRejection::NumberTaken)),
        ];
        for (hello, expected) in cases {
            let arrived = Hello::decode(hello.encode()).expect("it is a hello");
            assert_eq!(arrived, hello);
            assert_eq!(arrived.check(&own()), expected, "{hello:?}");
        }
    }

    #[test]
    fn what_is_no_hello_is_told_apart() {
        let encoded = hello().encode();
        for bytes in [&b""[..], b"tollgate", b"GET / HTTP/1.1\r\nhost: tollgate-node-number-1.example", &encoded[1..]] {
            assert_eq!(Hello::decode(Bytes::copy_from_slice(bytes)), Err(HelloRejection::NotANode));
        }
    }

    #[test]
    fn a_hello_that_is_cut_off_anywhere_is_none() {
        let encoded = hello().encode();
        for end in 0..encoded.len() {
            assert_eq!(Hello::decode(encoded.slice(..end)), Err(HelloRejection::NotANode), "after {end} bytes");
        }
    }

    #[test]
    fn a_hello_without_a_valid_address_is_none() {
        let encoded = hello().encode();
        let before_address = encoded.len() - hello().address.len() - 1;
        for address in [&b"\0"[..], b"\x01a", b"\x03a:0", b"\x07a:70000", b"\x04\xFF:70", b"\xFFa:70", b"\x05\n:700"] {
            let bytes = Bytes::from([&encoded[..before_address], address].concat());
            assert_eq!(Hello::decode(bytes), Err(HelloRejection::NotANode), "{address:?}");
        }
    }

    #[test]
    fn another_version_is_told_whatever_it_says() {
        for rest in [&b""[..], b"something else"] {
            let bytes = Bytes::from([&MAGIC[..], &9u32.to_le_bytes(), rest].concat());
            assert_eq!(Hello::decode(bytes), Err(HelloRejection::OtherProtocol { theirs: 9 }));
        }
    }
}
