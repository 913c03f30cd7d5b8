//! Clients for Tollgate, a clustered rate limiter. The default `cli` feature adds the `command` module.
//!
//! - [`Client`] sends all calls to one address, since any node serves the whole cluster. Use it for a single node, a
//!   load balancer or a node on the same host, or to check a specific node's health.
//! - [`ClusterClient`] routes requests directly to shard leaders, which saves a hop. Use it for a busy service that can
//!   reach every node's HTTP address. When a node crashes, only the requests in flight to it are lost.
//!
//! Both retry only when a request cannot be admitted twice: connecting failed, the node returned 503, or the call is
//! idempotent. A request that got 503 can stay charged if a node has crashed, and its retry is then charged again.
//! Jitter and a small retry budget keep clients from overloading a recovering node.
#![warn(missing_docs)]

mod api;
mod batch_jobs;
pub mod blocking;
mod bucket_query;
mod call;
mod client;
mod cluster_client;
#[cfg(feature = "cli")]
pub mod command;
mod direct;
mod environment;
mod error;
mod local_slices;
mod options;
mod pipeline;
pub mod process;
mod reply;
mod retries;
mod route;
mod sender;
mod target;

pub use api::Api;
pub use batch_jobs::{BatchFile, ResultOptions};
pub use bucket_query::BucketQuery;
pub use client::{Client, Node};
pub use cluster_client::{Cluster, ClusterClient};
pub use error::Error;
pub use options::Options;
pub use pipeline::Pipeline;
pub use target::Target;

/// Compiles the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
