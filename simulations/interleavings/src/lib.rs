//! Compiles the state that request threads share against the locks and atomics of shuttle, which explores every thread
//! interleaving. The simulation cannot find such races, because its nodes are single-threaded. Shuttle treats all
//! atomics as sequentially consistent.

// `--lib` overrides `test = false`, and the modules' own tests cannot run outside shuttle.
#![cfg(not(test))]

// The included modules find their replacements at the root of this crate.
extern crate self as parking_lot;
extern crate self as ractor;
extern crate self as tollgate_bucket_actor;

#[path = "../../../crates/cluster/router/src/denial_cache.rs"]
pub mod denial_cache;
#[path = "../../../crates/cluster/peers/src/shard/inbox.rs"]
pub mod inbox;
#[path = "../../../crates/cluster/peers/src/lease.rs"]
pub mod lease;
#[path = "../../../crates/cluster/peers/src/messaging/routes.rs"]
pub mod routes;
#[path = "../../../crates/cluster/router/src"]
#[expect(dead_code, reason = "the rest of the router is not included")]
pub mod router {
    pub mod direct;
    pub mod locality;
    pub mod request;
    pub mod reservation;
    pub mod token;
    pub mod verdict;
}
#[path = "../../../crates/cluster/bucket-actor/src/slot.rs"]
pub mod slot;

mod leadership;
pub mod node;
mod sync;

use tollgate_peers::{messaging, shard, wake};

use self::leadership::{self as msg, ActorId};
use self::router::{locality, request, reservation, token, verdict};
use self::slot::{DirectDecider, ShardSlot};
use self::sync::{MappedRwLockReadGuard, Mutex, MutexGuard};
