//! System clocks, entropy and logging.
//!
//! Every decision reads the clock and enters a tracing span, so this crate is optimized, unlike the daemon.

mod environment;
mod log_filter;
mod log_sampling;
mod log_sink;
pub mod logging;
pub mod output;

pub use environment::{OsEntropy, SystemClock};
