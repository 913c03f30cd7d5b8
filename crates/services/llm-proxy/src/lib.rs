//! Calls LLM providers on behalf of clients.
//!
//! A call reserves its estimated cost from all matching client and provider limits in one request. Its actual cost is
//! settled however the call ends (see the `reserved` module). `tollgate_llm` holds the routing and retry logic.

#![warn(missing_docs)]

mod answer;
mod answer_desk;
mod attempt;
mod attempts;
mod budgets;
mod call;
mod caller;
mod client_stream;
mod fair_cache;
mod feedback;
mod histories;
mod live_stream;
mod live_streams;
mod options;
mod pauses;
mod permitted;
mod program_epochs;
mod program_table;
mod programs;
mod provider_client;
mod proxy;
mod redaction;
mod reserved;
mod reserving;
mod shared_answer;
mod sharing;
mod streamed;
mod tokenizer;
mod trace;
mod tracker;
mod under_way;

pub use answer::{Answer, AnswerBody};
pub use call::{Attempts, Call, CallError};
pub use options::{ProxyOptions, RecordOptions};
pub use program_epochs::ProgramTenant;
pub use program_table::ProgramFilter;
pub use programs::{InvalidationError, Programs};
pub use proxy::LlmProxy;

/// Converts a duration to whole milliseconds, for records and peer messages.
fn millis(span: std::time::Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}
