//! Calls to AI providers on behalf of clients.
//!
//! A call reserves what it will probably cost of all limits that it meets, those of its client and those of its provider, in one request. Then it
//! is made, and what it did cost is settled, however it ended: see the module `reserved`. Who is called, and what follows from a failure, is decided in
//! `tollgate_llm`.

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
pub use proxy::LlmProxy;

/// A span in whole milliseconds, as records and nodes tell it to each other.
fn millis(span: std::time::Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}
