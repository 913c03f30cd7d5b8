//! Routes of the LLM proxy: calls, providers and usage.

pub(crate) mod calls;
pub(crate) mod programs;
pub(crate) mod provider_changes;
pub(crate) mod providers;
pub(crate) mod stats;
