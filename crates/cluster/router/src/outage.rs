//! Decides requests while a shard has no quorum, and charges their usage afterwards.
//!
//! [`degraded`] applies each limit's `on_unavailable`. Under `local`, the [`local_fallback`] admits this node's *share*
//! of what the replicas report as the bucket's [`remainders`], and records the usage that the node then *owes*. When the
//! quorum returns, [`charges`] sends that usage to the leader, and the [`charge_barrier`] waits for the other nodes to send
//! theirs.
//!
//! # Invariants
//!
//! - An admission from a share is reported only once it is in the journal, unless the disk is full or has failed.
//! - A node acquires nothing from a bucket's leader while it owes that bucket a charge.
//! - A charge is journaled before it is sent, and retried under the same id, so the shard counts it once.

pub mod charge_barrier;
pub mod charges;
pub mod degraded;
pub mod local_fallback;
pub mod remainders;
