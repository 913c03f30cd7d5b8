//! Reads bytes that earlier releases wrote. Never rewrite the constants or the fixtures.

mod limits;
mod metadata;
mod providers;

use tollgate_raft::codec::{decode, encode};

use crate::frozen::Frozen;

fn bytes(hex: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal digits");
    (0..hex.len()).step_by(2).map(byte).collect()
}

/// Returns the live form of a stored value.
#[track_caller]
fn read<T: Frozen>(hex: &str) -> T::Live {
    decode::<T>(&bytes(hex)).expect("the bytes decode").up().expect("the value has a counterpart")
}

/// Like [`read`], and checks that the value is written as the same bytes.
#[track_caller]
fn round_trip<T: Frozen>(hex: &str) -> T::Live {
    assert_eq!(T::down(read::<T>(hex)).map(|frozen| encode(&frozen)), Some(bytes(hex)));
    read::<T>(hex)
}
