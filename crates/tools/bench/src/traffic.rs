//! Workloads, the servers that run them, and load generators that validate every response.

pub(crate) mod access_log;
mod failures;
pub(crate) mod generator;
pub(crate) mod grpc;
pub(crate) mod keys;
pub(crate) mod open_loop;
pub(crate) mod phase;
pub(crate) mod redis_peer;
pub(crate) mod requests;
mod responses;
pub(crate) mod sample;
mod schedule;
pub(crate) mod servers;
mod template;
pub(crate) mod visitors;
pub(crate) mod workload;
