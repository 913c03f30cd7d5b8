//! Tests the LLM proxy on real nodes with the example provider, over plain HTTP and through the providers' Python SDKs.

mod billing;
mod budget_cluster;
mod budgets;
mod clients;
mod coverage;
mod faults;
mod key_setup;
mod keys;
mod limits;
mod llama_cpp;
mod packages;
mod provider_settings;
mod recording_provider;
mod records;
mod responses;
mod routes;
mod scripted;
mod secrets;
mod sharing;
mod shutdown;
mod spans;
mod spend;
mod translation;
