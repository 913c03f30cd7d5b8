//! Job group leaders, and the routing of requests to them.

pub(crate) mod actor;
pub(crate) mod client;
pub(crate) mod leader;
pub(crate) mod msg;
mod pause;
mod provider_batches;
mod queries;
