//! The public part of the key handshake, which identifies the connecting node's credential.
//!
//! The format is `magic | u32 protocol | u64 key | u8 joins | u128 number | u64 expires`, little-endian. It identifies
//! a cluster key or, if `joins` is 1, a join token derived from that key. The handshake proves that the node holds the
//! credential.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{ClusterKey, HelloRejection, JoinToken, PROTOCOL_VERSION};

const MAGIC: [u8; 8] = *b"tollkey?";

/// Length of a claim in this version of the protocol.
pub(crate) const CLAIM_BYTES: usize = MAGIC.len() + 4 + 8 + 1 + 16 + 8;

/// Identifies the credential that a node claims to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    /// The cluster key's ID.
    pub(crate) key: u64,
    /// Set if the node holds a join token instead of the key.
    pub(crate) token: Option<TokenClaim>,
}

/// The public fields of a join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TokenClaim {
    pub(crate) number: u128,
    pub(crate) expires_s: u64,
}

impl Claim {
    pub(crate) fn of_member(key: &ClusterKey) -> Self {
        Self { key: key.id(), token: None }
    }

    pub(crate) fn of_joiner(token: &JoinToken) -> Self {
        let JoinToken { key, number, expires_s, .. } = *token;
        Self { key, token: Some(TokenClaim { number, expires_s }) }
    }

    pub(crate) fn encode(self) -> Bytes {
        let TokenClaim { number, expires_s } = self.token.unwrap_or(TokenClaim { number: 0, expires_s: 0 });
        let mut bytes = BytesMut::with_capacity(CLAIM_BYTES);
        bytes.put_slice(&MAGIC);
        bytes.put_u32_le(PROTOCOL_VERSION);
        bytes.put_u64_le(self.key);
        bytes.put_u8(u8::from(self.token.is_some()));
        bytes.put_u128_le(number);
        bytes.put_u64_le(expires_s);
        bytes.freeze()
    }

    /// Returns whether a connection's first frame starts with a claim of any protocol version.
    pub(crate) fn is_begun(frame: &[u8]) -> bool {
        frame.starts_with(&MAGIC)
    }

    /// Decodes the claim at the start of a frame.
    pub(crate) fn decode(mut frame: &[u8]) -> Result<Self, HelloRejection> {
        if !Self::is_begun(frame) {
            return Err(HelloRejection::KeyRequired);
        }
        frame.advance(MAGIC.len());
        match frame.try_get_u32_le() {
            Ok(PROTOCOL_VERSION) => Self::decode_fields(frame).ok_or(HelloRejection::NotANode),
            Ok(theirs) => Err(HelloRejection::OtherProtocol { theirs }),
            Err(_) => Err(HelloRejection::NotANode),
        }
    }

    fn decode_fields(mut frame: &[u8]) -> Option<Self> {
        let key = frame.try_get_u64_le().ok()?;
        let joins = frame.try_get_u8().ok()? == 1;
        let token = TokenClaim { number: frame.try_get_u128_le().ok()?, expires_s: frame.try_get_u64_le().ok()? };
        Some(Self { key, token: joins.then_some(token) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_arrives_as_it_was_made_and_is_none_if_cut_off() {
        let key = ClusterKey::new([1; 32]);
        for claim in [Claim::of_member(&key), Claim::of_joiner(&key.join_token(u128::MAX, 7))] {
            let encoded = claim.encode();
            assert_eq!(encoded.len(), CLAIM_BYTES);
            assert_eq!(Claim::decode(&encoded), Ok(claim));
            for end in MAGIC.len()..encoded.len() {
                assert_eq!(Claim::decode(&encoded[..end]), Err(HelloRejection::NotANode), "after {end} bytes");
            }
        }
    }

    #[test]
    fn a_node_without_a_key_and_one_of_another_version_are_told_apart() {
        assert_eq!(Claim::decode(b"tollgate"), Err(HelloRejection::KeyRequired));
        let other = [&MAGIC[..], &[9, 0, 0, 0]].concat();
        assert_eq!(Claim::decode(&other), Err(HelloRejection::OtherProtocol { theirs: 9 }));
    }
}
