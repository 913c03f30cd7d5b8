//! The limiter as a whole: scripts of its behaviour, naive models beside it, and histories of many leaders of one log.

mod allowances;
mod changes;
mod cluster;
mod extremes;
mod handover;
mod history;
mod in_flight;
mod inline_limits;
mod memory;
mod models;
mod replicas;
mod resets;
mod scripts;
mod settlements;
mod shard;
mod slices;
mod takeover;
mod warm;
