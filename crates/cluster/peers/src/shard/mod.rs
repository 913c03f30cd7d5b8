//! Requests to the shards that are led here, and the way back of their responses.

pub mod batch_reply;
pub mod inbox;
pub mod reply;
