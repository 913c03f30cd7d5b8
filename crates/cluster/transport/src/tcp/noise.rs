//! Secures peer connections with the cluster key, using the Noise pattern `NNpsk0` from the snow crate.
//!
//! The handshake is one frame in each direction: `claim | message`, then `verdict | message`. All later traffic is
//! encrypted (see `sealed`). The cluster key authenticates members. Ephemeral keys for each connection provide forward
//! secrecy and replay protection.

use std::sync::Arc;

use bytes::Bytes;
use snow::{Builder, StatelessTransportState};
use tokio::net::TcpStream;

use super::proof::Proof;
use super::sealed::{SealedReader, SealedWriter, TAG_BYTES};
use super::stream::{ConnectionError, Ends, FrameReader, MAX_HELLO_BYTES, ReadEnd, WriteEnd};
use crate::claim::{CLAIM_BYTES, Claim};
use crate::rejection::{VERDICT_BYTES, decode_verdict, encode_verdict};
use crate::{ClusterKeys, HelloRejection};

const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s";

/// The length of each handshake message: a public key and the authentication tag of an empty payload.
const MESSAGE_BYTES: usize = 32 + TAG_BYTES;

/// Runs the initiator side of the handshake. The peer must hold the same secret.
pub(super) async fn initiate(stream: TcpStream, claim: Claim, secret: &[u8; 32]) -> Result<Ends, ConnectionError> {
    let claim = claim.encode();
    let mut handshake = builder(&claim, secret)?.build_initiator()?;
    let mut message = [0; MESSAGE_BYTES];
    let length = handshake.write_message(&[], &mut message)?;
    let mut ends = Ends::plain(stream, MAX_HELLO_BYTES);
    ends.write([Bytes::from([&claim[..], &message[..length]].concat())]).await?;

    // The verdict is unauthenticated. Forging it only fails the connection, which an on-path attacker can do anyway.
    let answer = ends.reader.next().await?;
    let (verdict, message) = answer.split_at(VERDICT_BYTES.min(answer.len()));
    decode_verdict(verdict).map_err(ConnectionError::RejectedByPeer)?;
    handshake.read_message(message, &mut [0; MESSAGE_BYTES])?;
    protect(ends, handshake.into_stateless_transport_mode()?)
}

/// Runs the responder side of the handshake. The peer must hold one of `keys`, or a join token derived from one.
pub(super) async fn respond(stream: TcpStream, keys: &ClusterKeys) -> Result<(Ends, Proof), ConnectionError> {
    let mut ends = Ends::plain(stream, MAX_HELLO_BYTES);
    let first = ends.reader.next().await?;
    let (message, session, proof) = match check(&first, keys) {
        Ok(checked) => checked,
        Err(rejection) => {
            ends.write([encode_verdict(Err(rejection))]).await?;
            return Err(ConnectionError::RejectedHere(rejection));
        }
    };
    ends.write([Bytes::from([&encode_verdict(Ok(()))[..], &message].concat())]).await?;
    Ok((protect(ends, session)?, proof))
}

type Checked = (Vec<u8>, StatelessTransportState, Proof);

/// Verifies the initiator's first frame, and returns the handshake response.
fn check(first: &[u8], keys: &ClusterKeys) -> Result<Checked, HelloRejection> {
    let claim = Claim::decode(first)?;
    let key = keys.find(claim.key).ok_or(HelloRejection::OtherKey)?;
    let (secret, proof) = match claim.token {
        None => (key.handshake_secret(), Proof::Key),
        Some(token) => (key.join_token(token.number, token.expires_s).secret, Proof::Token(token)),
    };

    // A valid message requires the secret, so an unauthenticated peer costs only one verification.
    let unproven = |_| HelloRejection::OtherKey;
    let (prologue, message) = first.split_at(CLAIM_BYTES);
    let mut handshake = builder(prologue, &secret).and_then(Builder::build_responder).map_err(unproven)?;
    handshake.read_message(message, &mut [0; MESSAGE_BYTES]).map_err(unproven)?;
    let mut answer = vec![0; MESSAGE_BYTES];
    let length = handshake.write_message(&[], &mut answer).map_err(unproven)?;
    answer.truncate(length);
    Ok((answer, handshake.into_stateless_transport_mode().map_err(unproven)?, proof))
}

/// Configures the handshake. Using the claim as the prologue authenticates it.
fn builder<'a>(claim: &'a [u8], secret: &'a [u8; 32]) -> Result<Builder<'a>, snow::Error> {
    Builder::new(PATTERN.parse()?).prologue(claim)?.psk(0, secret)
}

/// Switches the connection to encrypted transport.
fn protect(ends: Ends, session: StatelessTransportState) -> Result<Ends, ConnectionError> {
    let WriteEnd::Plain(writer) = ends.writer else { return Err(ConnectionError::SentAway) };
    let stream = ends.reader.into_plain().ok_or(ConnectionError::RejectedHere(HelloRejection::NotANode))?;
    let session = Arc::new(session);
    let reader = ReadEnd::Sealed(SealedReader::new(stream, Arc::clone(&session)));
    let writer = WriteEnd::Sealed(SealedWriter::new(writer, session));
    Ok(Ends { reader: FrameReader::new(reader, MAX_HELLO_BYTES), writer })
}
