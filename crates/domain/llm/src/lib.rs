//! Decision logic for LLM calls: routing, cost estimation, usage metering and retries. The crate performs no I/O.
//! Callers pass in time and randomness.
//!
//! The metadata group replicates the [`Catalog`] of providers and routes. A provider's limits are ordinary Tollgate
//! limits ([`Provider::limits`]), so they are exact across the cluster.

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
pub use failure::{Failure, exceeds_context, retry_after, retry_delay};
pub use function_history::FunctionHistory;
pub use operation::{Operation, WireForm};
pub use provider::{
    MODEL_LABEL, Model, PROVIDER_LABEL, Prices, Provider, ProviderKind, ProviderLimits, ROUTE_LABEL, StoredKey,
};
pub use record::{AnswerSource, CallFailure, CallRecord, CallStats, LatencyTrend, ModelStats};
pub use retry_budget::RetryBudget;
pub use route::{Candidate, OnLimit, Route, RouteProvider, Strategy, order};
pub use sharing::{CacheControl, CacheControlError, Sharers, call_identity};
pub use usage::{Fault, Usage, usage_of_answer};
