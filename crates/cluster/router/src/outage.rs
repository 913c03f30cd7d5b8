//! Decides requests while a shard has no quorum, and charges their usage afterwards.

pub mod charge_barrier;
pub mod charges;
pub mod degraded;
pub mod local_fallback;
