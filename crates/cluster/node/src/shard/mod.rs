//! The actor of a shard that this node leads.

pub(crate) mod actor;
pub(crate) mod clock_recovery;
pub(crate) mod msg;
