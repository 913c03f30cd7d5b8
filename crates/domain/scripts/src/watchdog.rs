//! Ends a script that runs for too long.
//!
//! Steps are the usual bound, because they are the same on every run. Their cost varies, so processor time is the
//! backstop. Elapsed time would also end a correct script whose thread was preempted.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tollgate_counters::Reply;

use crate::bounds::{MAX_PROCESSOR_TIME, MAX_STEPS, exceeded};

/// Reading the processor time takes a system call, so it counts only after this much time has elapsed.
const UNMETERED: Duration = Duration::from_micros(500);

/// The work of one call.
pub(crate) struct Watchdog {
    steps: u32,
    started: Duration,
    /// The thread's processor time when [`UNMETERED`] had passed.
    metered_from: Option<Duration>,
}

impl Watchdog {
    pub(crate) fn start() -> Self {
        Self { steps: 0, started: read(ClockId::Monotonic), metered_from: None }
    }

    /// Counts a step. Fails with the script's reply if it must end.
    pub(crate) fn step(&mut self) -> Result<(), Reply> {
        self.steps += 1;
        if self.steps > MAX_STEPS {
            return Err(exceeded(&format!("{MAX_STEPS} steps")));
        }

        // A thread cannot have used more processor time than has elapsed.
        let next_reading = if self.metered_from.is_some() { MAX_PROCESSOR_TIME } else { UNMETERED };
        if read(ClockId::Monotonic).saturating_sub(self.started) > next_reading {
            let used = read(ClockId::ThreadCPUTime);
            if used.saturating_sub(*self.metered_from.get_or_insert(used)) > MAX_PROCESSOR_TIME {
                return Err(exceeded(&format!("{} ms of processor time", MAX_PROCESSOR_TIME.as_millis())));
            }
        }
        Ok(())
    }
}

fn read(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap_or_default()
}
