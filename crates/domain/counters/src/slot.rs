//! What a command sees: the values of its step's keys, and the time.

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Counter, CounterValue};

/// The value of a key during a step.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum Slot {
    /// The key does not exist, or has expired.
    #[default]
    Absent,
    /// The key holds a number or a hash.
    Counter(Counter),
    /// `INCREX` counts under the key. Commands can read its window, and get `WRONGTYPE` if they write.
    Window(Window),
}

impl Slot {
    pub(crate) fn is_hash(&self) -> bool {
        matches!(self, Self::Counter(counter) if counter.is_hash())
    }

    /// Replaces the value, and keeps the expiry.
    pub(crate) fn update(&mut self, value: CounterValue) {
        match self {
            Self::Counter(counter) => counter.value = value,
            Self::Absent | Self::Window(_) => *self = Self::Counter(Counter { value, expires_ms: None }),
        }
    }
}

/// An open window of `INCREX`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Window {
    /// The units admitted in it.
    pub count: u64,
    /// Milliseconds until it ends, rounded up.
    pub ttl_ms: i64,
}

/// The instant of a step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct StepClock {
    /// The shard's clock, in nanoseconds. It never goes back, and all expiries refer to it.
    pub now_ns: i64,
    /// The leader's wall clock, in Unix nanoseconds, for commands that name an absolute time.
    pub wall_ns: i64,
}
