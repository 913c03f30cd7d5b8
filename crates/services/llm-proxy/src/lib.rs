//! Calls LLM providers on behalf of clients.
//!
//! A call reserves its worst case from its budgets, and an estimate from all other matching limits. Its actual cost is
//! settled however the call ends (see the `bill` module). `tollgate_llm` holds the routing, pricing and retry logic.

#![warn(missing_docs)]

mod account_health;
mod added_cap;
mod attempt;
mod attempts;
mod batch_forecast;
mod batch_room;
mod bill;
mod breaker_permit;
mod budget_reading;
mod budgeting;
mod cache_stage;
mod call;
mod call_error;
mod caller;
mod calls_in_flight;
mod cap_search;
mod client_response;
mod client_stream;
mod connector;
mod containers;
mod cost_limit;
mod detached;
mod exchange;
mod failed_fallback;
mod fair_cache;
mod fallback_stage;
mod feedback;
mod follower;
mod histories;
mod journal;
mod last_errors;
mod ledger;
mod ledger_file;
mod live_stream;
mod live_streams;
mod measurements;
mod model_lists;
mod models;
mod multipart;
mod omitted_model;
mod options;
mod pending_reservations;
mod pending_units;
mod pinning;
mod plan;
mod prepared;
mod program_epochs;
mod program_table;
mod programs;
mod provider_batch;
mod provider_client;
mod provider_response;
mod provider_turn;
mod proxy;
mod quote;
mod recent;
mod reconciling;
mod redaction;
mod rejection;
mod relay;
mod remainders;
mod reserved;
mod reserving;
mod response_cache;
mod retry_budgets;
mod retry_delays;
mod revocation;
mod search_bound;
mod send_error;
mod settlements;
mod shared_response;
mod sharing;
mod sizing;
mod spans;
mod stored;
mod streamed;
mod threads;
mod tokenizer;
mod trace;
mod tracker;

pub use batch_forecast::{BatchForecast, Forecast};
pub use call::{Attempts, Call, CallCost, CostLimit, CostObserver, FORWARDED_HEADERS, may_forward, user_label};
pub use call_error::CallError;
pub use client_response::{ClientResponse, ResponseBody};
pub use journal::{Journal, JournalEntry, copy_journals};
pub use ledger::{Ledger, LedgerError, SETTLEMENTS_FILE};
pub use options::{ProxyOptions, RecordOptions};
pub use pinning::response_owner;
pub use program_epochs::ProgramTenant;
pub use program_table::ProgramFilter;
pub use programs::{InvalidationError, Programs};
pub use provider_batch::{
    BatchAdmission, BatchClient, BatchError, BatchErrorCause, BatchOutcome, BatchRequest, ResultLine, ResultLines,
};
pub use proxy::{CallOutcome, LlmProxy};
pub use quote::{Quote, check_batch_api, check_destination, quote};
pub use reconciling::{ReconcileError, reconcile};
pub use sizing::exceeds_capacity;
use spans::CallSpan;
pub use spans::{SpanOptions, Spans};
pub use stored::StoredRequest;

/// Converts a duration to whole milliseconds, for records and peer messages.
fn millis(span: std::time::Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}
