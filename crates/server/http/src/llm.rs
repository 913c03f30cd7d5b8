//! Routes of the LLM proxy: calls, providers and usage.

pub(crate) mod budget;
pub(crate) mod call_errors;
mod call_headers;
pub(crate) mod call_paths;
pub(crate) mod calls;
pub(crate) mod keys;
mod models;
mod money;
pub(crate) mod neutral_call;
pub(crate) mod prices;
pub(crate) mod programs;
pub(crate) mod provider_changes;
pub(crate) mod providers;
pub(crate) mod spend;
pub(crate) mod stats;
mod stored;
