//! The actors that send batched messages to peers.

pub(crate) mod actor;
pub(crate) mod msg;
mod sender;
