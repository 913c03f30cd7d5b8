//! Fuzzes the decoding of snapshots, which come from disk or from another node.
#![no_main]

use tollgate_limiter::State;
use tollgate_metadata::state::ClusterState;
use tollgate_raft::codec::{decode, encode};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Ok(state) = decode::<ClusterState>(bytes) {
        drop(encode(&state));
    }
    if let Ok(state) = decode::<State>(bytes) {
        drop(encode(&state));
    }
});
