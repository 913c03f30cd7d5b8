//! The operating system's clocks and random numbers, and the log.
//!
//! Every decision reads the clock and enters a span of the log. So this crate is optimized, unlike the daemon that sets it up.

mod environment;
mod log_filter;
mod log_sampling;
mod log_sink;
pub mod logging;

pub use environment::{OsEntropy, SystemClock};
