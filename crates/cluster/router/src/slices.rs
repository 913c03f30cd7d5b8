//! Admits requests from *slices*: units of a global limit that this node has reserved in advance.
//!
//! Nodes take slices only if the cluster spans regions. Requests draw from the [`table`], and the [`prefetcher`]
//! fills it in the background.
//!
//! # Invariants
//!
//! - A slice's units are spent at the leader before the first request uses them. None come from the local fallback.
//! - A slice never denies. A request that finds none goes to the leader, so a missing slice costs only latency.
//! - A slice is not used once this node knows that its limit has changed or its bucket was reset.

pub mod prefetcher;
pub mod table;
