//! Group 0: changes of the cluster's own state, leases, and moving shards.

pub(crate) mod actor;
pub(crate) mod given_leases;
pub(crate) mod mover;
pub(crate) mod msg;
pub(crate) mod propose;
