//! The clock of a node, whose monotonic readings compare only with its own.
//!
//! Virtual machines cloned from one memory snapshot have the same boot id and different uptimes. A node that compared another's reading with its
//! own would move a shard's clock forward by the difference, and refill every bucket. So it asks the replicas, as for any other machine.

use std::sync::Arc;

use tollgate_limiter::{ClockReading, Planted};
use tollgate_peers::environment::Clock;

/// The machine's clock, with the node's data as a part of its origin.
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

        // Rotated, so that numbers that are counted rather than random do not cancel each other.
        ClockReading { boot: reading.boot ^ self.instance.rotate_left(32), ..reading }
    }

    fn mono_ns(&self) -> i64 {
        self.machine.mono_ns()
    }
}
