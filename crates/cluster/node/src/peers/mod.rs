//! The actors that carry messages to the other nodes.

pub(crate) mod actor;
pub(crate) mod msg;
