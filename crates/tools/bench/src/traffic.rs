//! Workloads, the servers that run them, and the load generator, which validates every response.

pub(crate) mod access_log;
pub(crate) mod budget;
pub(crate) mod failures;
pub(crate) mod generator;
pub(crate) mod keys;
pub(crate) mod phase;
pub(crate) mod redis_peer;
pub(crate) mod requests;
mod responses;
pub(crate) mod sample;
pub(crate) mod schedule;
pub(crate) mod servers;
mod template;
mod transport;
pub(crate) mod visitors;
pub(crate) mod workload;
