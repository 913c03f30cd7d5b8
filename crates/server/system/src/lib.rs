//! System clocks, entropy, logging and worker threads.
//!
//! Every decision reads the clock and enters a tracing span, so this crate is optimized, unlike the daemon.

mod environment;
mod log_filter;
mod log_sampling;
mod log_sink;
pub mod logging;
pub mod output;
mod workers;

pub use environment::{OsEntropy, SystemClock};
pub use workers::{enable_batch_scheduling, runtime, wake_worker};
