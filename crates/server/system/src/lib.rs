//! System clocks, entropy and logging.

mod environment;
mod log_filter;
mod log_sampling;
mod log_sink;
pub mod logging;
pub mod output;

pub use environment::{OsEntropy, SystemClock};
