//! Fuzzes the decoding of peer messages.
#![no_main]

use tollgate_peers::peers::decoding::{decode_notice, decode_request};
use tollgate_raft::codec::encode;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // Sets may come in any order. Encoded once, a request stays as it is.
    if let Ok(request) = decode_request(bytes) {
        let encoded = encode(&request);
        let again = decode_request(&encoded).expect("what was encoded decodes");
        assert_eq!(encode(&again), encoded);
    }
    if let Ok(notice) = decode_notice(bytes) {
        drop(encode(&notice));
    }
});
