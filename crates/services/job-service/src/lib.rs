//! The batch service.
//!
//! [`JobDesk`] takes queues and batches in the words of the HTTP API, and gives results. The workers that [`start_workers`] starts are
//! `tollgate_job_workers`'; here is what a message means to a provider, and what the receiver of a webhook is told. The state of it all is
//! `tollgate_jobs`'.

#![warn(missing_docs)]

mod calls;
mod conversation;
mod desk;
mod documents;
mod error;
mod export;
mod news;
mod progress;
mod services;
mod upload;

pub use desk::files::FileUpload;
pub use desk::{JobDesk, Submitted};
pub use documents::{outcome, time as rfc3339};
pub use error::JobRequestError;
pub use export::{MessageEncoder, ResultFormat, ResultStream};
pub use services::start_workers;
pub use upload::{SkippedLines, Upload, UploadLine};
