//! Admits requests from *slices*: units of a limit that this node has reserved in advance.
//!
//! A request draws from the [`table`] if another node leads any of its buckets. In a cluster that spans regions, it
//! always does so for a global limit. The [`prefetcher`] fills the table in the background.
//!
//! # Invariants
//!
//! - A slice's units are spent at the leader before the first request uses them. None come from the local fallback.
//! - A slice never denies. A request that finds none goes to the leader, so a missing slice costs only latency.
//! - A slice is not used once this node knows that its limit has changed or its bucket was reset.

pub mod prefetcher;
pub mod table;
