//! Calls to shard leaders, on this node or another.
//!
//! The [`shard_client`] finds a shard's leader and retries calls. The [`bucket_client`] uses it to acquire units from
//! one bucket, with [`acquire_options`], and returns a [`limit_result`]. If the caller stops waiting,
//! [`pending_response`] cancels the call and `permit_claim` releases its permit.
//!
//! [`remote_caller`] is the other end: it passes the calls of other nodes to this node's shards.

pub mod acquire_options;
pub mod bucket_client;
pub mod limit_result;
pub mod pending_response;
pub(crate) mod permit_claim;
pub mod remote_caller;
pub mod shard_client;
