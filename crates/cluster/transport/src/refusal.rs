//! Why nodes do not talk, and how one tells the other: `u8 code | u32 protocol`, little-endian.

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;

use crate::PROTOCOL_VERSION;

const WELCOME: u8 = 0;

/// Length of an answer.
pub(crate) const VERDICT_BYTES: usize = 5;

/// Why two nodes do not talk. "This node" is the one that connected, and "the other side" whoever is at the other end for
/// the one that reports it.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum HelloRefusal {
    /// The other end is no node of ours.
    #[error("the other side does not introduce itself as a node: check the address")]
    NotANode,
    /// Another release.
    #[error(
        "the other side speaks version {theirs} of the protocol and this side version {PROTOCOL_VERSION}: \
         run releases with the same version on all nodes"
    )]
    OtherProtocol {
        /// The version that the other side speaks.
        theirs: u32,
    },
    /// Another cluster, by a mistaken address or list of nodes.
    #[error(
        "the other side belongs to another cluster, or was given another list of nodes \
         (cluster.nodes must be the same on all)"
    )]
    OtherCluster,
    /// Another node than was meant is at this address.
    #[error("the other side is another node than the one meant: check the addresses of the nodes")]
    OtherNode,
    /// The number of the node that connected is that of the node it connected to, or of one that is connected to it.
    #[error("another node with this number is running: each node needs a number of its own")]
    NumberTaken,
    /// The number of the node that connected is known with another [`Instance`](crate::Instance).
    #[error(
        "this node's number is known with other data: its directory was replaced; \
         remove the node from the cluster and join it anew"
    )]
    OtherData,
    /// The node that connected was forgotten: it is no member of the cluster any more.
    #[error("this node was removed from the cluster: stop it, or empty its directory and join it anew")]
    Forgotten,
    /// The node that connected is unknown, and the one it connected to knows as many as it may.
    #[error("the other side knows as many nodes as it may and this node is none of them: remove nodes that are gone")]
    TooManyNodes,
    /// Two processes run on copies of one data directory.
    #[error(
        "another process runs with the data of this node: one of the directories is a copy; \
         stop one of them, empty its directory and join it anew"
    )]
    CopiedData,
    /// This node shows no key, and the other side takes only nodes that have the cluster's.
    #[error("the other side takes only nodes that have the cluster's key: cluster.key_file names it")]
    KeyRequired,
    /// The key is not the cluster's, or the join token was not made of it.
    #[error("the cluster has another key than this node, or its join token was made with one that is replaced")]
    OtherKey,
    /// This node has a key, and the other side has none.
    #[error("the other side has no cluster key, and this node has one: cluster.key_file must name the same on all")]
    NoKey,
    /// This node shows no certificate, and the other side takes only nodes that do.
    #[error("the other side takes only nodes with certificates: cluster.tls names them")]
    CertificateRequired,
    /// This node has a certificate, and the other side has none.
    #[error("one side has certificates, and the other has none: cluster.tls must be set on all nodes")]
    NoCertificates,
    /// The certificate is another node's.
    #[error("the certificate of a node names neither its host nor its number, such as node-3")]
    OtherCertificate,
    /// The join token let another node in, or has expired.
    #[error("the join token has expired, or another node has used it: `tollgate cluster token` makes a new one")]
    TokenSpent,
}

impl HelloRefusal {
    #[cfg(test)]
    const ALL: [Self; 16] = [
        Self::NotANode,
        Self::OtherProtocol { theirs: PROTOCOL_VERSION },
        Self::OtherCluster,
        Self::OtherNode,
        Self::NumberTaken,
        Self::OtherData,
        Self::Forgotten,
        Self::TooManyNodes,
        Self::CopiedData,
        Self::KeyRequired,
        Self::OtherKey,
        Self::NoKey,
        Self::CertificateRequired,
        Self::NoCertificates,
        Self::OtherCertificate,
        Self::TokenSpent,
    ];

    /// The byte that stands for it between nodes: never reuse or change one.
    fn code(self) -> u8 {
        match self {
            Self::NotANode => 1,
            Self::OtherProtocol { .. } => 2,
            Self::OtherCluster => 3,
            Self::OtherNode => 4,
            Self::NumberTaken => 5,
            Self::OtherData => 6,
            Self::Forgotten => 7,
            Self::TooManyNodes => 8,
            Self::CopiedData => 9,
            Self::KeyRequired => 10,
            Self::OtherKey => 11,
            Self::NoKey => 12,
            Self::CertificateRequired => 13,
            Self::NoCertificates => 14,
            Self::OtherCertificate => 15,
            Self::TokenSpent => 16,
        }
    }

    /// Meaning of this byte from a node that speaks `protocol`. One that stands for nothing comes from no node.
    fn from_code(code: u8, protocol: u32) -> Self {
        match code {
            2 => Self::OtherProtocol { theirs: protocol },
            3 => Self::OtherCluster,
            4 => Self::OtherNode,
            5 => Self::NumberTaken,
            6 => Self::OtherData,
            7 => Self::Forgotten,
            8 => Self::TooManyNodes,
            9 => Self::CopiedData,
            10 => Self::KeyRequired,
            11 => Self::OtherKey,
            12 => Self::NoKey,
            13 => Self::CertificateRequired,
            14 => Self::NoCertificates,
            15 => Self::OtherCertificate,
            16 => Self::TokenSpent,
            _ => Self::NotANode,
        }
    }
}

/// The answer to a hello.
pub(crate) fn encode_verdict(verdict: Result<(), HelloRefusal>) -> Bytes {
    let mut answer = BytesMut::new();
    answer.put_u8(verdict.map_or_else(HelloRefusal::code, |()| WELCOME));
    answer.put_u32_le(PROTOCOL_VERSION);
    answer.freeze()
}

/// Answer of the other side, or none from something that is no node.
pub(crate) fn decode_verdict(answer: &[u8]) -> Result<(), HelloRefusal> {
    let (code, rest) = answer.split_first().ok_or(HelloRefusal::NotANode)?;
    let protocol = rest.first_chunk().ok_or(HelloRefusal::NotANode)?;
    match *code {
        WELCOME => Ok(()),
        code => Err(HelloRefusal::from_code(code, u32::from_le_bytes(*protocol))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_arrive_as_they_were_given() {
        assert_eq!(decode_verdict(&encode_verdict(Ok(()))), Ok(()));
        for refusal in HelloRefusal::ALL {
            assert_eq!(decode_verdict(&encode_verdict(Err(refusal))), Err(refusal));
        }
    }

    #[test]
    fn the_version_of_the_other_side_is_told() {
        let refusal = decode_verdict(&[2, 9, 0, 0, 0]).expect_err("it is a refusal");
        assert_eq!(refusal, HelloRefusal::OtherProtocol { theirs: 9 });
        let versions = format!("version 9 of the protocol and this side version {PROTOCOL_VERSION}");
        assert!(refusal.to_string().contains(&versions), "{refusal}");
    }

    #[test]
    fn what_is_no_verdict_comes_from_no_node() {
        for answer in [&b""[..], &[0], &[0, 1, 0, 0], &[200, 1, 0, 0, 0], b"HTTP/1.1 400"] {
            assert_eq!(decode_verdict(answer), Err(HelloRefusal::NotANode));
        }
    }
}
