//! The state that request threads share, compiled from its own sources with the locks and atomics of shuttle, which tries every order of the steps
//! of threads. The simulation cannot: a node has one thread there. Shuttle takes all atomics for sequentially consistent.

// `--lib` overrides `test = false`, and the modules' own tests cannot run outside shuttle.
#![cfg(not(test))]

#[path = "../../../crates/cluster/router/src/denial_cache.rs"]
pub mod denial_cache;
#[path = "../../../crates/cluster/peers/src/shard/inbox.rs"]
pub mod inbox;
#[path = "../../../crates/cluster/peers/src/lease.rs"]
pub mod lease;
#[path = "../../../crates/cluster/peers/src/peers/routes.rs"]
pub mod routes;
mod sync;

use tollgate_peers::{peers, shard, wake};
