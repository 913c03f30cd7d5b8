//! Runs the shards that this node leads. An actor owns each shard, and request threads decide directly under its lock.
//!
//! A `Leadership` drives one [`Shard`](tollgate_shard::Shard) state machine: it turns each [`BucketMsg`] into an input,
//! and executes the effects (`leadership`). It lives in the shard's [`ShardSlot`], a mutex with four kinds of users:
//!
//! - The [`BucketActor`] puts it there, handles the timers and whatever other threads leave, and removes it at the end.
//! - A request's thread decides directly, or drains the shard's inbox.
//! - The group's proposer reports a commit, which releases the responses that waited for it.
//! - The group's [`Beat`] collects the changes that no response waits for.
//!
//! # Invariants
//!
//! - An actor serves one leadership. Its commits go only to that leadership, never to a successor in the same slot.
//! - A panic under the lock, on any thread, discards the leadership and fails its actor. If the node still leads the
//!   group, the supervisor starts a successor, which takes over from the committed state as after a crash.
//! - No lock is held across an await or I/O.

mod actor;
mod beat;
mod clock_recovery;
mod leadership;
mod msg;
mod script_turns;
mod slot;

pub use actor::BucketActor;
pub use beat::Beat;
pub use clock_recovery::recover_clock;
pub use leadership::{BucketArgs, BucketSettings};
pub use msg::BucketMsg;
pub use slot::{DirectDecider, LockedShard, ShardSlot};
