//! Messaging between nodes: the wire format, the client, the outgoing queues and the shard routing table.

pub mod client;
pub mod dedup_window;
pub mod dialect;
pub mod outbox;
pub mod queue_fill;
pub mod received_invalidations;
pub mod routes;
pub mod wire;
