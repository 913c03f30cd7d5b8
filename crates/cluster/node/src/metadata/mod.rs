//! The metadata group: cluster state changes, leases and shard rebalancing.

pub(crate) mod actor;
pub(crate) mod granted_leases;
pub(crate) mod msg;
pub(crate) mod propose;
pub(crate) mod rebalancing;
