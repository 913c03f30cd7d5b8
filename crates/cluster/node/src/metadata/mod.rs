//! The actor of the metadata group: changes of the cluster state, leases, and the rebalancing of replicas.

pub(crate) mod actor;
pub(crate) mod granted_leases;
pub(crate) mod msg;
pub(crate) mod propose;
pub(crate) mod rebalancing;
mod version_gate;
