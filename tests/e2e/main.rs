//! The real binary, driven from outside as its users drive it.

#[path = "../harness/commands.rs"]
mod commands;
#[path = "../harness/example_provider.rs"]
mod example_provider;
#[path = "../harness/mod.rs"]
mod harness;
mod node;
#[path = "../../crates/cluster/storage/tests/storage/small_disk.rs"]
mod small_disk;

mod alerts;
mod backups;
mod bad_input;
mod batches;
mod bounds;
mod command_line;
mod connections;
mod contract;
mod crashes;
mod data_directory;
mod decisions;
mod disks;
mod first_minutes;
mod inline_limits;
mod installation;
mod metrics;
mod pages;
mod redis;
#[path = "../harness/redis_server.rs"]
mod redis_server;
mod reload;
mod reservations;
mod shards;
mod stopping;
#[path = "../cluster/wait.rs"]
mod wait;
