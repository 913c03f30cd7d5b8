//! Signs and verifies the tokens that the cluster issues to clients, such as reservations.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_raft::codec::{decode, encode};

/// Bytes of the signature: 128 bits cannot be guessed.
const SIGNATURE_BYTES: usize = 16;

/// Maximum token length. A reservation takes about 200 characters per limit with the longest unit name.
const MAX_TOKEN_CHARS: usize = 256 << 10;

/// Maximum number of limits that a request may match, so that its reservation fits in a token.
pub const MAX_MATCHED: usize = 1_000;

/// Encodes and signs a value as a URL-safe token.
pub fn sign(value: &impl Serialize, secret: &[u8; 32]) -> String {
    let mut bytes = encode(value);
    let signature = signature(secret, &bytes);
    bytes.extend_from_slice(&signature);
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Verifies and decodes a token. Returns `None` if this cluster did not issue it.
pub fn verify<T: DeserializeOwned>(token: &str, secret: &[u8; 32]) -> Option<T> {
    if token.len() > MAX_TOKEN_CHARS {
        return None;
    }
    let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
    let (body, signed) = bytes.split_at_checked(bytes.len().checked_sub(SIGNATURE_BYTES)?)?;
    let genuine = blake3::Hash::from(padded(&signature(secret, body))) == blake3::Hash::from(padded(signed));
    genuine.then(|| decode(body).ok()).flatten()
}

fn signature(secret: &[u8; 32], body: &[u8]) -> [u8; SIGNATURE_BYTES] {
    let mut bytes = [0; SIGNATURE_BYTES];
    bytes.copy_from_slice(&blake3::keyed_hash(secret, body).as_bytes()[..SIGNATURE_BYTES]);
    bytes
}

/// Pads a signature to the size of a [`blake3::Hash`], which compares in constant time.
fn padded(signature: &[u8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.iter_mut().zip(signature).for_each(|(to, from)| *to = *from);
    bytes
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::Costs;

    use super::*;
    use crate::reservation::Reservation;

    #[test]
    fn only_tokens_signed_by_this_cluster_verify() {
        let reservation = Reservation::new(7, Costs::of_requests(1), Vec::new());
        let token = sign(&reservation, &[1; 32]);
        assert_eq!(verify(&token, &[1; 32]), Some(reservation));
        let of_this_cluster = |token: &str, secret| verify::<Reservation>(token, &[secret; 32]);
        assert_eq!(of_this_cluster(&token, 2), None, "another cluster's secret");
        let other = if token.starts_with('B') { 'C' } else { 'B' };
        let altered = format!("{other}{}", &token[1..]);
        for forged in ["", "x", "not base64!", &altered, &token[..token.len() - 1], &"A".repeat(20_000)] {
            assert_eq!(of_this_cluster(forged, 1), None, "{forged:.40}");
        }
    }
}
