//! The state that the metadata group replicates: cluster identity, nodes, limits, alerts and upstream protection.
//!
//! Start at [`state`], which applies the log. The crate also derives plans from that state: where shards belong
//! ([`placement`], [`topology`]), and the next steps toward that ([`moves`], [`handovers`]).
//!
//! # Invariants
//!
//! - The same commands produce the same state on every node. The crate performs no I/O and reads no clock.

pub mod audit;
pub mod change;
pub mod condition;
pub mod disk_fault;
pub mod earlier_defaults;
pub mod file_review;
pub mod guard;
pub mod handovers;
pub mod header;
pub mod history;
pub mod home_shards;
mod identity;
pub mod join_tokens;
mod keep_buckets;
pub mod limit_files;
pub mod location;
pub mod moves;
pub mod pause;
pub mod placement;
pub mod provider_change;
pub mod removal;
pub mod renames;
pub mod revocations;
pub mod sharing;
pub mod size_overrides;
mod spread;
pub mod state;
pub mod survival;
pub mod tolerance;
pub mod topology;
pub mod version;
pub mod view;

/// Number of a node in its cluster.
pub type NodeId = u64;

/// Number of a Raft group other than the metadata group. A cluster has as many groups for shards as it has shards, and
/// the job groups follow them.
pub type GroupNumber = u32;
