//! The time by which storage threads schedule their maintenance.

#![expect(clippy::disallowed_types, reason = "these threads run outside tokio, and never in the simulation")]

use std::time::{Duration, Instant};

/// Measures the time since its start.
#[derive(Debug)]
pub(super) struct Stopwatch(Instant);

impl Stopwatch {
    pub(super) fn start() -> Self {
        Self(Instant::now())
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }
}
