//! Exchanges a join token for the cluster keys.
//!
//! The token secures the connection. The joining node sends `magic | u128 instance` and receives `verdict | u128
//! cluster | u64 node | keys`. Integers are little-endian, and the keys are text.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use tokio::net::TcpStream;

use super::noise;
use super::probing::{ProbeError, within};
use super::stream::{ConnectionError, Ends};
use crate::address::host_and_port;
use crate::claim::{Claim, TokenClaim};
use crate::rejection::{VERDICT_BYTES, decode_verdict, encode_verdict};
use crate::{ClusterId, ClusterKeys, HelloRejection, Instance, Introduction, JoinToken, NodeId, ProbedNode};

const REQUEST: [u8; 8] = *b"tolljoin";

/// Authorizes nodes that join with a token.
pub trait Gatekeeper: Send + Sync + 'static {
    /// Redeems the token numbered `token` for the node with this `instance`. `expires_s` is the token's expiry in Unix
    /// seconds. The same node may retry. Returns `None` if the cluster is temporarily unable to decide.
    fn admit(
        &self,
        token: u128,
        expires_s: u64,
        instance: Instance,
    ) -> BoxFuture<'_, Option<Result<(), HelloRejection>>>;
}

/// The response to a successful join request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The responding node and its cluster.
    pub introduced: ProbedNode,
    /// The keys of the cluster.
    pub keys: ClusterKeys,
}

/// Requests the cluster keys from the node at `address` (`host:port`). Safe to retry with the same `instance`.
///
/// # Errors
/// See [`ProbeError`].
pub async fn join(
    address: &str,
    token: &JoinToken,
    instance: Instance,
    timeout: Duration,
) -> Result<Welcome, ProbeError> {
    within(address, timeout, async |stream: TcpStream| {
        host_and_port(address).map_err(std::io::Error::other)?;
        let mut ends = noise::initiate(stream, Claim::of_joiner(token), &token.secret).await?;
        let mut request = BytesMut::from(&REQUEST[..]);
        request.put_u128_le(instance.0);
        ends.write([request.freeze()]).await?;

        // A close without a response means that the cluster could not decide yet. The caller should retry.
        let answer = match ends.reader.next().await {
            Err(ConnectionError::ClosedByPeer) => return Err(ConnectionError::Undecided),
            answer => answer?,
        };
        let (verdict, welcome) = answer.split_at(VERDICT_BYTES.min(answer.len()));
        decode_verdict(verdict).map_err(ConnectionError::RejectedByPeer)?;
        decode_welcome(welcome).ok_or(ConnectionError::RejectedByPeer(HelloRejection::NotANode))
    })
    .await
}

/// Responds to a joining node that has authenticated with a token.
pub(super) async fn answer_joiner(
    mut ends: Ends,
    (token, instance): (TokenClaim, Instance),
    gatekeeper: &dyn Gatekeeper,
    (own, keys): (&Introduction, &ClusterKeys),
) -> Result<(), ConnectionError> {
    // The joining node retries if it gets no response.
    let Some(admitted) = gatekeeper.admit(token.number, token.expires_s, instance).await else {
        return Err(ConnectionError::HandshakeTimeout);
    };
    let mut answer = BytesMut::from(&encode_verdict(admitted)[..]);
    if admitted.is_ok() {
        answer.put_u128_le(own.cluster.0);
        answer.put_u64_le(own.node.0);
        answer.put_slice(keys.expose().as_bytes());
    }
    ends.write([answer.freeze()]).await?;
    admitted.map_err(ConnectionError::RejectedHere)
}

/// Decodes a join request into the node's data directory ID. Returns `None` for any other frame.
pub(super) fn joining_instance(request: &Bytes) -> Option<Instance> {
    let mut instance = request.strip_prefix(&REQUEST)?;
    Some(Instance(instance.try_get_u128_le().ok()?))
}

fn decode_welcome(mut welcome: &[u8]) -> Option<Welcome> {
    let cluster = ClusterId(welcome.try_get_u128_le().ok()?);
    let node = NodeId(welcome.try_get_u64_le().ok()?);
    Some(Welcome { introduced: ProbedNode { cluster, node }, keys: str::from_utf8(welcome).ok()?.parse().ok()? })
}
