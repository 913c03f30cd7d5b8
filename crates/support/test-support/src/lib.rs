//! The test harness: everything that the tests and benchmarks of more than one crate share.
//!
//! The feature `harness` adds the modules that start processes and servers and call them over HTTP. This crate depends on no product crate,
//! so a change in the product does not rebuild it.

#![warn(missing_docs)]

mod authority;
pub mod generated;
pub mod manual;
mod message;
mod ports;
pub mod programs;
mod require;
pub mod small_disk;

#[cfg(feature = "harness")]
pub mod binary;
#[cfg(feature = "harness")]
pub mod capture;
#[cfg(feature = "harness")]
pub mod cluster;
#[cfg(feature = "harness")]
pub mod fake_node;
#[cfg(feature = "harness")]
pub mod http;
#[cfg(feature = "harness")]
pub mod llm;
#[cfg(feature = "harness")]
pub mod member;
#[cfg(feature = "harness")]
pub mod namespaces;
#[cfg(feature = "harness")]
pub mod node;
#[cfg(feature = "harness")]
pub mod openapi;
#[cfg(feature = "harness")]
pub mod provider;
#[cfg(feature = "harness")]
pub mod redis_server;
#[cfg(feature = "harness")]
pub mod resp;
#[cfg(feature = "harness")]
pub mod scripted;
#[cfg(feature = "harness")]
pub mod wait;

pub use authority::{Authority, CertificateFiles};
pub use message::Message;
pub use ports::free_port;
pub use programs::repository;
pub use require::require;
