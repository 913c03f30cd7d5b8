//! The data of build `dbef14d`: its state machines, frozen, and their conversion.
//!
//! Commands have changed their meaning since then, and replicas took their snapshots at different indexes. Replicas that
//! each converted their own snapshot and log would therefore diverge. Instead, a replica applies old entries to an
//! [`OldState`] by the old rules, and converts it permanently when it applies the first later command (`replay`). That
//! command has the same index on every replica, so all of them convert the same state.
//!
//! Votes and log IDs stay valid (`storage`), and Raft resolves uncommitted entries as usual.

mod algorithm;
mod job_founders;
mod limit;
mod metadata;
mod old_state;
mod replay;
mod reservation;
mod shard;
mod shard_conversion;
mod storage;
mod window;

pub use self::job_founders::{first_members, job_founders};
use self::old_state::OldState;
pub(crate) use self::replay::Replay;
pub use self::reservation::convert_reservation;
pub use self::storage::{is_unmigrated, readable_storage, stored_identity};

pub(crate) fn metadata_state() -> Box<dyn OldState> {
    Box::new(metadata::State::default())
}

pub(crate) fn shard_state() -> Box<dyn OldState> {
    Box::new(shard::State::default())
}
