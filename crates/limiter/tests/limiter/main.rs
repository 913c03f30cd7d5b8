//! Integration tests of the limiter: golden scripts, reference models, and histories with several leaders.

mod advances;
mod allowances;
mod budgets;
mod changes;
mod cluster;
mod conversions;
mod counters;
mod credits;
mod extremes;
mod fast_path;
mod handover;
mod history;
mod idle_sweeps;
mod in_flight;
mod inline_limits;
mod memory;
mod models;
mod plain_counters;
mod probes;
mod replicas;
mod resets;
mod scripts;
mod settlements;
mod shard;
mod slices;
mod takeover;
