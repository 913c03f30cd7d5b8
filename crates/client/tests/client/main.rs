//! The clients and the command line, against scripted servers.

mod blocking;
mod client;
mod cluster_client;
#[cfg(feature = "cli")]
mod command;
mod connections;
