//! Fuzzes the decoding of peer messages.
#![no_main]

use tollgate_migration::{read_notice, read_request};
use tollgate_peers::messaging::wire::{Notice, Request};
use tollgate_raft::codec::{decode, encode};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // A node reads the layout of the previous release too.
    drop((read_request(bytes), read_notice(bytes)));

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
