//! Reservation tokens of encoding 3, which clients may still hold after the migration.

use crate::encoding_3::old_state;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use tollgate_limiter::{self as limiter, BucketId, Key, PermitId, ShardTime, Unit};
use tollgate_raft::codec::encode;

use super::limit::LimitId;

/// A token ends with this many bytes of the keyed BLAKE3 hash of its body.
const SIGNATURE_BYTES: usize = 16;

const MAX_TOKEN_CHARS: usize = 16 << 10;

#[derive(Deserialize)]
struct Reservation {
    id: u128,
    cost: u64,
    parts: Vec<Part>,
}

#[derive(Deserialize)]
struct Part {
    limit: LimitId,
    key: Key,
    units: u64,
    spent: SpentAt,
    taken: ShardTime,
    leadership: u64,
    generation: u32,
    expires: ShardTime,
}

#[derive(Deserialize)]
enum SpentAt {
    Interval { end: i128 },
    Slice { start: ShardTime },
    Permit(PermitId),
    Nothing,
}

/// Returns the reservation of a token in the current encoding, or `None` unless it is a token in encoding 3 signed with `secret`.
pub fn convert_reservation(token: &str, secret: &[u8; 32]) -> Option<Vec<u8>> {
    if token.len() > MAX_TOKEN_CHARS {
        return None;
    }
    let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
    let (body, signature) = bytes.split_last_chunk::<SIGNATURE_BYTES>()?;

    // Hashes are compared in constant time.
    let expected = blake3::keyed_hash(secret, body);
    let mut claimed = *expected.as_bytes();
    claimed[..SIGNATURE_BYTES].copy_from_slice(signature);
    if expected != claimed {
        return None;
    }

    // Encoding 3 had one unit, requests, and no inline limits.
    let Reservation { id, cost, parts } = old_state::decode(body).ok()?;
    let part = |part: Part| {
        let Part { limit, key, units, spent, taken, leadership, generation, expires } = part;
        let receipt =
            (BucketId::new(limit.converted(), key), units, spent.converted(taken), taken, leadership, generation);
        (receipt, Unit::default(), Some(expires), None::<()>)
    };
    Some(encode(&(id, vec![(Unit::default(), cost)], parts.into_iter().map(part).collect::<Vec<_>>())))
}

impl SpentAt {
    /// Only a permit is ever returned. The position of other units is not used, because their leadership has ended.
    fn converted(self, taken: ShardTime) -> limiter::SpentAt {
        match self {
            Self::Interval { end } => limiter::SpentAt::Interval { end },
            Self::Slice { start } => limiter::SpentAt::Slice { start, last_use: taken },
            Self::Permit(permit) => limiter::SpentAt::Permit(permit),
            Self::Nothing => limiter::SpentAt::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: [u8; 32] = [1; 32];

    fn signed(mut body: Vec<u8>) -> String {
        let signature = blake3::keyed_hash(&SECRET, &body);
        body.extend_from_slice(&signature.as_bytes()[..SIGNATURE_BYTES]);
        URL_SAFE_NO_PAD.encode(body)
    }

    #[test]
    fn only_signed_tokens_in_encoding_3_are_converted() {
        let reservation = (7_u128, 1_u64, Vec::<()>::new());
        let token = signed(old_state::encode(&reservation));
        assert!(convert_reservation(&token, &SECRET).is_some());
        assert_eq!(convert_reservation(&token, &[2; 32]), None);

        let altered = format!("{}B{}", &token[..8], &token[9..]);
        for other in ["", "not base64!", &altered, &token[..token.len() - 4], &signed(encode(&reservation))] {
            assert_eq!(convert_reservation(other, &SECRET), None, "{other}");
        }
    }
}
