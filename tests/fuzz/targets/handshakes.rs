//! Fuzzes the peer handshake, which reads bytes from unauthenticated senders.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| tollgate_transport::read_as_stranger(bytes));
