//! Tests the batch service on real nodes, with the example provider.

mod batch_api;
mod batch_api_faults;
mod batch_api_mock;
mod batch_api_setup;
mod batch_budgets;
mod batches;
mod browsing;
mod calls;
mod command_line;
mod contract;
mod crashes;
mod echo;
mod failed_responses;
mod legacy;
mod money;
mod packages;
mod parameters;
mod provider_room;
mod results;
#[expect(dead_code, reason = "the proxy's tests use the rest of this fixture")]
#[path = "../llm/scripted.rs"]
mod scripted;
mod service;
mod tenants;
mod unchanged;
mod uploads;
mod webhook_failures;
mod webhooks;
