//! Reads data in encoding 3 and converts it to the current encoding.
//!
//! This crate holds the state machines of encoding 3, frozen: their stored types, and the rules by which they applied commands.
//! [`tollgate_raft::encoding_3`] explains when a replica uses them. Types whose layout is the same in both encodings come from the
//! crates that own them.
//!
//! Fields and variants are encoded by position, so their order must not change.

mod algorithm;
mod job_founders;
mod limit;
mod metadata;
mod reservation;
mod shard;
mod shard_conversion;
mod window;

use tollgate_raft::encoding_3::OldState;

pub use job_founders::{first_members, job_founders};
pub use reservation::convert_reservation;

/// Returns the initial state of the metadata group in encoding 3.
pub fn metadata_state() -> Box<dyn OldState> {
    Box::new(metadata::State::default())
}

/// Returns the initial state of a shard in encoding 3.
pub fn shard_state() -> Box<dyn OldState> {
    Box::new(shard::State::default())
}
