//! The conditions that end a step's wait for a leader.

use tokio::time::Instant;

/// Returns whether a step's client has left, so that the attempt must not start.
pub type IsAbandoned<'a> = &'a (dyn Fn(Attempt) -> bool + Sync);

/// Bounds the attempts of a step. An attempt in flight always runs to its end, so the caller learns its outcome.
#[derive(Clone, Copy)]
pub struct Wait<'a> {
    /// No attempt is repeated after this time.
    pub until: Instant,
    /// Called before each attempt.
    pub is_abandoned: IsAbandoned<'a>,
}

/// An attempt that is about to start.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Attempt {
    /// The step has not been sent yet.
    First,
    /// An earlier attempt has failed.
    Repeated,
}

impl From<Instant> for Wait<'_> {
    /// Creates a wait that only its deadline ends.
    fn from(until: Instant) -> Self {
        Self { until, is_abandoned: &|_| false }
    }
}
