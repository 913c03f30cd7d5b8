//! Compiles the state that request threads share against the locks and atomics of shuttle, which explores every thread
//! interleaving. The simulation cannot find such races, because its nodes are single-threaded. Shuttle treats all
//! atomics as sequentially consistent.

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
