//! Calls to AI providers, as far as they are decisions: which provider serves a model, what a call will cost and did cost, and what follows from
//! a call that failed. Pure: time and chance are passed in.
//!
//! The providers and routes of a cluster are a [`Catalog`], which group 0 replicates. The limits of a provider are limits like any other
//! ([`Provider::limits`]), so they are exact over the whole cluster.

#![warn(missing_docs)]

mod allowance;
mod backoff;
mod call_body;
mod catalog;
mod epochs;
mod estimate;
mod events;
mod failure;
mod function_history;
mod operation;
mod provider;
mod record;
mod retry_budget;
mod route;
mod sharing;
mod usage;

pub use allowance::{Allowance, allowances};
pub use backoff::{Backoff, Jitter, RetryRules};
pub use call_body::{CallBody, CallBodyError};
pub use catalog::{Catalog, CatalogFull, Configured, MAX_PROVIDERS, MAX_ROUTES, ResolveError, Resolved};
pub use epochs::{CacheEpochs, CacheScope};
pub use estimate::{Estimate, Estimator};
pub use events::{EventMeter, EventSplitter};
pub use failure::{Failure, Fault, exceeds_context, retry_after, retry_delay};
pub use function_history::FunctionHistory;
pub use operation::{Operation, WireForm};
pub use provider::{
    MODEL_LABEL, Model, PROVIDER_LABEL, Prices, Provider, ProviderKind, ProviderLimits, ROUTE_LABEL, StoredKey,
};
pub use record::{AnswerSource, CallFailure, CallRecord, CallStats, LatencyTrend, ModelStats};
pub use retry_budget::RetryBudget;
pub use route::{Candidate, OnLimit, Route, RouteProvider, Strategy, order};
pub use sharing::{CacheControl, CacheControlError, Sharers, call_identity};
pub use usage::{Usage, usage_of_answer};
