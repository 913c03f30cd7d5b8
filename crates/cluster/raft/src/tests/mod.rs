//! Tests of one real replica among scripted peers, on a paused clock.

mod encodings;
mod following;
pub(crate) mod harness;
mod leading;
mod log;
mod members;
mod requests;
mod snapshots;
mod states;
