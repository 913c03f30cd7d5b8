//! Request queues and reply handles for locally led shards.

pub mod inbox;
pub mod reply;
