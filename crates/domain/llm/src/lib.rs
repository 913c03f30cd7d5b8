//! Decision logic for LLM calls: routing, cost estimation, usage metering and retries. The crate performs no I/O.
//! Callers pass in time and randomness.
//!
//! The metadata group replicates the [`Catalog`] of providers and routes. A provider's limits are ordinary Tollgate
//! limits ([`Provider::limits`]), so they are exact across the cluster.

#![warn(missing_docs)]

mod account_problem;
mod allowance;
mod allowed_models;
mod audio;
mod backoff;
mod batch_api;
mod batch_budget;
mod body_error;
mod body_fields;
mod bounds;
mod budget;
mod call_body;
mod catalog;
mod cost_fields;
mod end_user;
mod epochs;
mod error_cause;
mod estimate;
mod events;
mod failed_response;
mod failure;
mod form_data;
mod function_history;
mod images;
mod items;
mod model_spec;
mod operation;
mod pdf;
mod price_override;
mod price_table;
mod prompt_cache;
mod provider;
mod provider_error;
mod provider_limits;
mod provider_parameters;
mod rate_headers;
mod record;
mod remainder;
mod retry_budget;
mod route;
mod searches;
mod sharing;
mod span_attributes;
mod stored_content;
mod tariff;
mod text_length;
mod thought_signature;
mod translate;
mod unreported;
mod usage;

pub use account_problem::AccountProblem;
pub use allowance::{Allowance, allowances};
pub use allowed_models::{ALLOWED_MODELS_LABEL, allows_model, other_models};
pub use backoff::{Backoff, Jitter, RetryRules};
pub use batch_api::{
    BATCH_TAG_KEY, BatchFault, BatchResult, RemoteBatch, RemoteState, batch_request, batch_request_size,
};
pub use batch_budget::{
    ROOM_PAUSE, WorstCaseRange, batch_room, kept_for_live_calls, leaves_room, rounds, wait_for_room,
};
pub use body_error::CallBodyError;
pub use bounds::{input_bound, output_bound};
pub use budget::{Charge, MIN_OUTPUT_CAP, may_queue, output_cap, unseen_output};
pub use call_body::CallBody;
pub use catalog::{Catalog, CatalogFull, Configured, MAX_PROVIDERS, MAX_ROUTES, ResolveError, Resolved};
pub use end_user::without_session;
pub use epochs::{CacheEpochs, CacheScope};
pub use estimate::{Estimate, Estimator};
pub use events::{EventMeter, EventSplitter, StreamPhase, event_data, usage_of_failure};
pub use failed_response::FailedResponse;
pub use failure::{Failure, parse_retry_after, retry_after};
pub use form_data::FormPart;
pub use function_history::FunctionHistory;
pub use items::{ItemReferences, ServedItem, served_items};
pub use model_spec::ModelSpec;
pub use operation::{Operation, WireForm};
pub use price_override::PriceOverride;
pub use price_table::{PRICES_DATE, built_in_prices};
pub use prompt_cache::CacheReads;
pub use provider::{
    MODEL_LABEL, Model, OutboundProxy, PROVIDER_LABEL, Prices, Provider, ProviderKind, ROUTE_LABEL, StoredKey,
    TEAM_LABEL, USER_LABEL,
};
pub use provider_error::ProviderError;
pub use provider_limits::ProviderLimits;
pub use provider_parameters::PARAMETERS_KEY;
pub use rate_headers::rate_headers;
pub use record::{AnswerSource, CallFailure, CallRecord, CallStats, LatencyTrend, ModelStats};
pub use remainder::Remainder;
pub use retry_budget::RetryBudget;
pub use route::{Candidate, OnLimit, Route, RouteProvider, Strategy, order};
pub use searches::affordable_searches;
pub use sharing::{CacheControl, CacheControlError, Sharers, call_identity, is_stateful};
pub use span_attributes::{SpanAttributes, SpanValue};
pub use stored_content::StoredContent;
pub use tariff::Tariff;
pub use text_length::text_bytes;
pub use tollgate_ledger::{ResponsePin, SpendAmount, SpendDimension, SpendLabels, SpendQuery, SpendRow};
pub use tollgate_limiter::COST_UNIT;
pub use translate::{ClientFormat, StreamTranslator, Untranslatable, translate_request, translate_response};
pub use unreported::OutputMeasure;
pub use usage::{DelegatedUsage, NotJson, ServiceTier, Usage, usage_of_answer};
