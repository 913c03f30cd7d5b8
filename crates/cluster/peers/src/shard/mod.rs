//! Request queues and reply handles for locally led shards.

pub mod batch_reply;
pub mod inbox;
pub mod reply;
