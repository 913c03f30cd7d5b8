//! Tests the batch service on real nodes, with the example provider.

mod batches;
mod command_line;
mod contract;
mod crashes;
mod older;
mod packages;
mod service;
mod tenants;
mod webhooks;
