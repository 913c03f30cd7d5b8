//! The metadata group: cluster state changes, leases and shard rebalancing.

pub(crate) mod actor;
pub(crate) mod given_leases;
pub(crate) mod mover;
pub(crate) mod msg;
pub(crate) mod propose;
