//! The state that request threads share, compiled from its own sources with the locks and atomics of shuttle, which tries every order of the steps
//! of threads. The simulation cannot: a node has one thread there. Shuttle takes all atomics for sequentially consistent.

#[path = "../../../crates/router/src/denial_cache.rs"]
pub mod denial_cache;
#[path = "../../../crates/mesh/src/shard/inbox.rs"]
pub mod inbox;
#[path = "../../../crates/mesh/src/lease.rs"]
pub mod lease;
#[path = "../../../crates/mesh/src/peers/routes.rs"]
pub mod routes;
mod sync;

use tollgate_mesh::{peers, shard, wake};
