//! Charges a deferred request to all of its limits or none, through the leaders of their shards.
//!
//! The [`coordinator`] runs the requests of a list in rounds, until their [`retry_deadline`]. Each request is an
//! [`attempt`], which either travels whole to a [`single_shard`] or holds units at several.

pub(crate) mod attempt;
pub(crate) mod coordinator;
mod retry_deadline;
mod single_shard;
