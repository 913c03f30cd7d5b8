//! Calls to shard leaders, on this node or another.

pub mod acquire_options;
pub mod bucket_client;
pub mod limit_result;
pub mod pending_response;
pub(crate) mod permit_claim;
pub mod remote_caller;
pub mod shard_client;
