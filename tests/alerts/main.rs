//! Tests alerting with real node processes. Under faults, one node must notify each receiver once, and no secret may
//! leak.

mod mail;
mod scene;

mod alertmanager;
mod batches;
mod breaches;
mod breakers;
mod budgets;
mod crashes;
mod disks;
mod floods;
mod hanging;
mod members;
mod partitions;
mod redis_clients;
mod reload;
mod secrets;
mod silences;
