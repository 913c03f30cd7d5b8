//! Makes a node's monotonic clock readings comparable only with its own.
//!
//! Virtual machines cloned from one memory snapshot share a boot ID but differ in uptime. Comparing their readings
//! would advance a shard's clock by the difference and refill every bucket. With distinct IDs, a new leader queries the
//! replicas instead, as it does for any other machine.

use std::sync::Arc;

use tollgate_limiter::{ClockReading, Planted};
use tollgate_peers::environment::Clock;

/// The machine's clock, with the data directory's ID mixed into the boot ID.
pub(crate) struct InstanceClock {
    pub(crate) machine: Arc<dyn Clock>,
    pub(crate) instance: u128,
}

impl Clock for InstanceClock {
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    struct Boot(u128);

    impl Clock for Boot {
        fn read(&self) -> ClockReading {
            ClockReading { mono_ns: 7, wall_ns: 8, boot: self.0 }
        }
    }

    #[test]
    fn readings_are_comparable_only_within_one_boot_and_directory() {
        let boot = |(boot, instance)| InstanceClock { machine: Arc::new(Boot(boot)), instance }.read().boot;
        assert_eq!(BTreeSet::from([(1, 1), (1, 2), (2, 1), (u128::MAX, 1), (u128::MAX, 2), (1, 1)].map(boot)).len(), 5);
    }
}
