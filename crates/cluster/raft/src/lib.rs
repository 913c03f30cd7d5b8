//! Raft groups, which replicate state machines across nodes. This is the only crate that uses openraft.
//!
//! A state machine implements [`Machine`]. [`Host::open`] opens the local replica as a [`Group`], which is always
//! readable and accepts proposals while it is the leader. A [`ShardedGroup`] replicates several machines in one log. A
//! state that is too large for memory uses [`StoredMachine`] and [`StoredGroup`]. Replicas communicate through [`Calls`]
//! and persist logs and snapshots through [`tollgate_storage::Storage`].
//!
//! Commands and their results reach openraft as bytes, so openraft is compiled once for all state machines.
//!
//! Openraft drives three adapters: `log_store`, `state_machine` and `network`. Requests from peers enter at `endpoint`.
//!
//! # Invariants
//!
//! - Every proposal names its leadership, so it cannot be appended under a different one. After an error, the next
//!   leader may still commit it.
//! - A replica acknowledges a vote, an entry or a snapshot only once it is durable (`log_store`, `endpoint`).
//! - The log is purged only up to a durable snapshot (`state_machine`). A replica with a gap between the two does not
//!   start.
//! - A replica that joins without data neither votes nor campaigns on a log that ends before its fence (`fence`).
//! - A peer's request with an impossible term or log position never reaches openraft (`plausible`).
//! - A shard is open in at most one group (`sharded::residence`).
//! - Pre-vote is enabled. Otherwise, a partitioned node would depose a healthy leader when it reconnects.

mod append_stream;
mod arrivals;
mod calls;
mod check_quorum;
pub mod codec;
mod endpoint;
mod errors;
mod events;
mod fence;
mod group;
pub mod group_state;
mod heartbeats;
mod host;
mod incoming_snapshot;
mod log_store;
mod machine;
mod machine_cell;
mod network;
pub mod offline;
mod planted;
mod plausible;
mod position;
mod replica;
mod replicated;
mod seed;
mod sharded;
mod snapshot_parts;
mod state_copy;
mod state_machine;
mod stored;
#[cfg(test)]
mod test_storage;
#[cfg(test)]
mod tests;
mod type_config;
mod wire;

pub use arrivals::{Arrival, ReadClock};
pub use calls::{CallFailure, Calls, RaftCall, RaftRejection};
pub use endpoint::HostedGroups;
pub use errors::{GroupStartError, MembershipError, ProposeError};
pub use events::{Events, GroupEvent};
pub use group::{Group, ShardedGroup, StoredGroup};
pub use host::{Host, HostOptions};
pub use machine::{Machine, ShardMachine, StoredMachine};
pub use machine_cell::MachineCell;
pub use planted::Planted;
pub use position::Position;
pub use replica::{Founding, LeadershipWatch, Replica, SNAPSHOT_LOG_BYTES};
pub use replicated::Replicated;
pub use seed::Seed;
pub use sharded::{
    Export, HostedShard, Item, Operation, Outcome, Piece, Proposer, Residence, Sharded, Stage, Supplier, encode_entry,
    first_snapshot,
};
pub use state_copy::StateCopy;
pub use stored::Stored;
pub use type_config::{LeaderId, NodeId, leadership, term_of};
