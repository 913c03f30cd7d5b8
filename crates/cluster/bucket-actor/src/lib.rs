//! The actor that decides the requests of a shard that this node leads.
//!
//! Every decision runs this code, so it is optimized further than the rest of the node.

mod actor;
mod clock_recovery;
mod msg;

pub use actor::{BucketActor, BucketArgs, BucketSettings};
pub use msg::BucketMsg;
