//! End-to-end tests of the real binary, through its HTTP API and command line.

mod alerts;
mod backups;
mod bad_input;
mod batches;
mod bounds;
mod busy_limits;
mod command_line;
mod connections;
mod contract;
mod crashes;
mod data_directory;
mod decisions;
mod disks;
mod explain;
mod first_minutes;
mod inline_limits;
mod installation;
mod manual;
mod metrics;
mod openapi;
mod pages;
mod redis;
mod reload;
mod reservations;
mod shards;
mod stopping;
