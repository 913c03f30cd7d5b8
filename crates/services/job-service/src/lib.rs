//! The batch service.
//!
//! [`JobService`] accepts queues and batches in the types of the HTTP API, and returns results. [`start_workers`] starts the workers of
//! `tollgate_job_workers`. This crate turns their messages into provider calls and builds the webhook payloads. `tollgate_jobs` holds the
//! state.

#![warn(missing_docs)]

mod admission;
mod call_results;
mod calls;
mod conversation;
mod defaults;
mod documents;
mod error;
mod export;
mod job_service;
mod lost_attempts;
mod message;
mod message_filter;
mod message_result;
mod progress;
mod provider_batches;
mod queue_settings;
mod quote;
mod response;
mod upload;
mod webhooks;
mod worker_backend;

pub use documents::{outcome, time as rfc3339};
pub use error::JobRequestError;
pub use export::{Export, MessageEncoder, ResultFormat, ResultStream, csv_row, csv_text, json_line};
pub use job_service::files::FileUpload;
pub use job_service::{JobService, Submitted};
pub use message::RawMessage;
pub use message_filter::MessageFilter;
pub use message_result::MessageResult;
pub use tollgate_llm_proxy::FORWARDED_HEADERS;
pub use upload::{SkippedLines, Upload, UploadLine};
pub use webhooks::rotate_webhook_secrets;
pub use worker_backend::start_workers;
