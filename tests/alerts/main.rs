//! Tests alerting with real node processes. Under faults, one node must notify each receiver once, and no secret may
//! leak.

mod mail;
mod scene;
#[expect(dead_code, reason = "the tests of the LLM proxy use the rest")]
#[path = "../llm/scripted.rs"]
mod scripted;

mod accounts;
mod alertmanager;
mod batches;
mod breaches;
mod breakers;
mod budgets;
mod crashes;
mod disks;
mod floods;
mod hanging;
mod jobs;
mod members;
mod partitions;
mod recipients;
mod redis_clients;
mod reload;
mod secrets;
mod silences;
