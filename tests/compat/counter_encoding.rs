//! Pins the stored bytes of encoding extension 14: plain counters. Never rewrite these constants.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_limiter::{Applied, Command, Counter, Key, Number, ShardTime, Stamp, State};
use tollgate_node::{decode, encode};

/// Sets an integer with an expiry and a decimal with an owner, and deletes a third key.
const ENTRY: &str = "\
    0b05000000010000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000\
    0000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000\
    000000000000000000000000000000000000000300000000000000010000000000000000000000000000000100000000f9ffffffffffffff\
    01090000000000000000020000000000000000000000000000000101000000c2d61eb4000000000000000000000000000105000000000000\
    000300000000000000000000000000000000";

/// The state after a takeover and that entry.
const STATE: &str = "\
    0b00000000000000000000000000000000000000000000000000000000000000000000000000000000010000000000000001000000000000\
    0001010000000000000000020000000000000000000000000000000000000000000000000000000000000000000000000000000000000000\
    0000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000100000000000000010000\
    00000000000000000000000000f9ffffffffffffff0900000000000000000000000000000000000000010000000000000002000000000000\
    000000000000000000c2d61eb400000000000000000000000000000000000000800105000000000000000100000000000000050000000000\
    00000100000000000000";

/// The state after the takeover alone, as release `29a42c8` stores it.
const STATE_WITHOUT_COUNTERS: &str = "\
    0b00000000000000000000000000000000000000000000000000000000000000000000000000000000010000000000000001000000000000\
    0001010000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000\
    000000000000000000000000000000000000000000000000000000000000000000";

/// The position of the byte that announces counters.
const FLAGS: usize = 67;

/// Decodes a value, and checks that it encodes to the same bytes.
#[track_caller]
fn read<T: DeserializeOwned + Serialize>(hex: &str) -> T {
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal digits");
    let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
    let value: T = decode(&bytes).expect("the bytes decode");
    assert_eq!(encode(&value), bytes);
    value
}

fn counter(text: &str, expires_ms: Option<i64>) -> Option<Counter> {
    Number::parse(text.as_bytes()).map(|number| Counter { number, expires_ms })
}

#[test]
fn the_encoding_of_counters_is_stable() {
    let mut state = State::default();
    state.apply(&Command::TakeOver { stamp: Stamp::default(), node: 1 });
    assert_eq!(read::<State>(STATE_WITHOUT_COUNTERS), state);

    assert_eq!(state.apply(&read(ENTRY)), Applied::Granted);
    assert_eq!(read::<State>(STATE), state);
    let counters = [1, 2, 3].map(|bits| state.counter(Key::from_bits(bits), ShardTime::default()));
    assert_eq!(counters, [counter("-7", Some(9)), counter("-1.50e+3", None), None]);
}

#[test]
fn a_state_with_unknown_flags_is_rejected() {
    let mut bytes = encode(&read::<State>(STATE));
    bytes[FLAGS] = 10;
    assert!(decode::<State>(&bytes).is_err_and(|error| error.to_string().contains("unknown flags")));
}
