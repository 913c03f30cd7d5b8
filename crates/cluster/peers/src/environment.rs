//! A node's external dependencies, as traits that a simulation can replace.

mod events;

use std::sync::Arc;

use futures::future::BoxFuture;
use tollgate_alerts::{Attempt, Delivery};
use tollgate_limiter::ClockReading;
use tollgate_storage::{RecordStorages, Storage};

pub use self::events::{Event, Events};

/// A source of time. Durations and timers use `tokio::time`, which a simulation pauses.
pub trait Clock: Send + Sync + 'static {
    /// Reads the node's clocks.
    fn read(&self) -> ClockReading;

    /// Reads the monotonic clock, in nanoseconds.
    fn mono_ns(&self) -> i64 {
        self.read().mono_ns
    }

    /// Unix time in milliseconds.
    fn wall_ms(&self) -> i64 {
        self.read().wall_ns / 1_000_000
    }
}

/// A source of randomness, for example for cluster and reservation IDs.
pub trait Entropy: Send + Sync + 'static {
    /// Returns 128 unpredictable, unique bits.
    fn bits(&self) -> u128;

    /// Returns a random number from 0 to 1, inclusive.
    fn chance(&self) -> f64 {
        f64::from(self.bits() as u32) / f64::from(u32::MAX)
    }
}

/// A receiver's name, and why it is unreachable if it is.
pub type ReceiverProbe = (String, Result<(), String>);

/// Delivers alert messages. The metadata leader calls it with one message at a time per receiver.
pub trait Notifier: Send + Sync + 'static {
    /// Makes one attempt to deliver a message to its receiver. The caller cancels it after 25 seconds.
    fn deliver(&self, delivery: Delivery) -> BoxFuture<'static, Attempt>;

    /// Checks that each configured receiver is reachable, without notifying it. Returns the results by receiver name.
    fn probe(&self) -> BoxFuture<'static, Vec<ReceiverProbe>> {
        Box::pin(async { Vec::new() })
    }
}

/// A node's external dependencies.
#[derive(Clone)]
pub struct Environment {
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub entropy: Arc<dyn Entropy>,
    /// Observer of events.
    pub events: Arc<dyn Events>,
    /// Storage for Raft logs and snapshots.
    pub storage: Arc<dyn Storage>,
    /// Storage for state that is too large for memory.
    pub records: Arc<dyn RecordStorages>,
    /// Delivers alerts to receivers.
    pub notifier: Arc<dyn Notifier>,
}
