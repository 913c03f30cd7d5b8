//! Runs the shards that this node leads. An actor owns each shard, and request threads decide directly under its lock.

mod actor;
mod clock_recovery;
mod leadership;
mod msg;
mod slot;

pub use actor::BucketActor;
pub use clock_recovery::recover_clock;
pub use leadership::{BucketArgs, BucketSettings};
pub use msg::BucketMsg;
pub use slot::{Deciding, LockedShard, ShardSlot};
