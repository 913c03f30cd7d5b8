//! Charges a request to all of its limits or none, through the leaders of their shards.

pub(crate) mod attempt;
pub(crate) mod coordinator;
mod retry_deadline;
mod single_shard;
