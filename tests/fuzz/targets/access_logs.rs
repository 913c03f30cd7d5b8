//! Fuzzes the parsing of access logs, whose lines contain untrusted input.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| tollgate_replay::read_line(bytes));
