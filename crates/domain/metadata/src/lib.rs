//! The cluster's own state, which group 0 replicates: its identity, its nodes, its limits, its alerts, and
//! how it guards failing upstreams; and what follows from it, as
//! where each shard should be kept. Pure: the same changes give the same state on every node.

pub mod audit;
pub mod change;
pub mod guard;
pub mod handovers;
pub mod inline_limits;
pub mod join_tokens;
pub mod limit_files;
pub mod moves;
pub mod placement;
pub mod provider_change;
pub mod state;
pub mod view;

/// Number of a node in its cluster.
pub type NodeId = u64;
