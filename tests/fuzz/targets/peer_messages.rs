//! Fuzzes the decoding of peer messages.
#![no_main]

use tollgate_peers::messaging::wire::{Notice, Request};
use tollgate_raft::codec::{decode, encode};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // Sets may come in any order. Encoded once, a request stays as it is.
    if let Ok(request) = decode::<Request>(bytes) {
        let encoded = encode(&request);
        let again = decode::<Request>(&encoded).expect("what was encoded decodes");
        assert_eq!(encode(&again), encoded);
    }
    if let Ok(notice) = decode::<Notice>(bytes) {
        drop(encode(&notice));
    }
});
