//! Makes a node's monotonic clock readings comparable only with its own.
//!
//! Virtual machines cloned from one memory snapshot share a boot ID but differ in uptime. Comparing their readings
//! would advance a shard's clock by the difference and refill every bucket. With distinct IDs, a new leader queries the
//! replicas instead, as it does for any other machine.

use std::sync::Arc;

use tollgate_limiter::{ClockReading, Planted};
use tollgate_peers::environment::Clock;

/// The machine's clock, with the data directory's ID mixed into the boot ID.
pub(crate) struct OwnClock {
    pub(crate) machine: Arc<dyn Clock>,
    pub(crate) instance: u128,
}

impl Clock for OwnClock {
    fn read(&self) -> ClockReading {
        let reading = self.machine.read();
        if Planted::EqualBootsShareAClock.is_made() {
            return reading;
        }

        // Rotate, so that sequential IDs do not cancel each other.
        ClockReading { boot: reading.boot ^ self.instance.rotate_left(32), ..reading }
    }

    fn mono_ns(&self) -> i64 {
        self.machine.mono_ns()
    }
}
