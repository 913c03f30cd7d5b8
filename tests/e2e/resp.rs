//! Tests the Redis protocol at the byte level. The tests with real clients are in `tests/deploy`.

mod abandoned;
mod access;
mod busiest_counters;
mod commands;
mod counters;
mod failover;
mod flush;
mod idle;
mod input;
mod keys;
mod keys_in_cluster;
mod script;
mod scripts;
mod sentinel;
mod tls;
