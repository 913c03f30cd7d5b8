//! Decodes the messages of other nodes.
//!
//! Decisions wait for two kinds of them: forwarded batches and Raft calls. Their decoders are compiled here, with full
//! optimization. The much larger decoders of the other kinds are inline, and so compile in the caller's crate.

use serde::Deserialize;
use tollgate_raft::RaftCall;
use tollgate_raft::codec::{DecodeError, decode};

use crate::peers::wire::{Notice, PeerBatch, Request};

/// Decodes a notice.
#[inline]
pub fn decode_notice(bytes: &[u8]) -> Result<Notice, DecodeError> {
    batch(bytes).map_or_else(|| decode(bytes), |batch| Ok(Notice::Batch(batch)))
}

/// Decodes a request.
#[inline]
pub fn decode_request(bytes: &[u8]) -> Result<Request, DecodeError> {
    raft_call(bytes).map_or_else(|| decode(bytes), |call| Ok(Request::Raft(call)))
}

/// Has the encoding of the first variant of any enum, and rejects the other variants.
#[derive(Deserialize)]
enum Variant<T> {
    First(T),
}

fn batch(notice: &[u8]) -> Option<PeerBatch> {
    decode(notice).map(|Variant::First(batch)| batch).ok()
}

fn raft_call(request: &[u8]) -> Option<RaftCall> {
    decode(request).map(|Variant::First(call)| call).ok()
}

#[cfg(test)]
mod tests {
    use tollgate_raft::codec::encode;

    use super::*;

    #[test]
    fn batches_and_raft_calls_take_the_optimized_decoders() {
        let notice = encode(&Notice::Batch(PeerBatch { sequence: 7, ..PeerBatch::default() }));
        assert_eq!(batch(&notice).map(|batch| batch.sequence), Some(7));

        let no_heartbeats = encode(&(1_u32, 0_u64));
        let request = encode(&Request::Raft(decode(&no_heartbeats).expect("it is a Raft call")));
        assert_eq!(raft_call(&request).map(|call| encode(&call)), Some(no_heartbeats));
    }

    #[test]
    fn other_kinds_decode_and_malformed_messages_are_rejected() {
        let request = decode_request(&encode(&Request::Lease { version: 3 }));
        assert!(matches!(request, Ok(Request::Lease { version: 3 })));

        let notice = encode(&Notice::Batch(PeerBatch::default()));
        assert!(decode_notice(&notice[..notice.len() - 1]).is_err());
    }
}
