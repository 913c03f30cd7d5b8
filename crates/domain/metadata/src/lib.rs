//! The state that the metadata group replicates: cluster identity, nodes, limits, alerts and upstream protection.
//!
//! The crate also derives plans from that state, such as shard placement. It is deterministic: the same changes produce
//! the same state on every node.

pub mod audit;
pub mod change;
pub mod condition;
pub mod file_review;
pub mod guard;
pub mod handovers;
mod header;
pub mod history;
pub mod home_shards;
mod identity;
pub mod inline_limits;
pub mod join_tokens;
mod keep_buckets;
pub mod limit_files;
pub mod location;
pub mod moves;
pub mod placement;
pub mod provider_change;
pub mod removal;
pub mod revocations;
pub mod sharing;
pub mod size_overrides;
mod spread;
pub mod state;
pub mod survival;
pub mod tolerance;
pub mod topology;
pub mod view;

/// Number of a node in its cluster.
pub type NodeId = u64;

/// Number of a Raft group other than the metadata group. A cluster has as many groups for shards as it has shards, and
/// the job groups follow them.
pub type GroupNumber = u32;
