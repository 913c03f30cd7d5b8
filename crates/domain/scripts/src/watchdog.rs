//! Ends a script that runs for too long.
//!
//! Steps are the usual bound, because they are the same on every run. Their cost varies, so processor time is the
//! backstop. Elapsed time would also end a correct script whose thread was preempted.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tollgate_counters::Reply;

use crate::bounds::{MAX_PROCESSOR_TIME, MAX_STEPS, PROBATION, PROBATION_DIVISOR, exceeded};

/// Reading the processor time takes a system call, so it counts only after this much time has elapsed.
const UNMETERED: Duration = Duration::from_micros(500);

/// The work of one call.
pub(crate) struct Watchdog {
    steps: u32,
    started: Duration,
    /// The thread's processor time when [`UNMETERED`] had passed.
    metered_from: Option<Duration>,
    /// Divides all bounds. It is 1 unless the script is on probation.
    divisor: u32,
    /// The monotonic time at which the script's last [`PROBATION`] ends.
    pub(crate) probation_end: Duration,
}

impl Watchdog {
    pub(crate) fn start(probation_end: Duration) -> Self {
        let started = read(ClockId::Monotonic);
        let divisor = if started < probation_end { PROBATION_DIVISOR } else { 1 };
        Self { steps: 0, started, metered_from: None, divisor, probation_end }
    }

    /// Counts a step. Fails with the script's reply if it must end.
    pub(crate) fn step(&mut self) -> Result<(), Reply> {
        self.steps += 1;
        if self.steps * self.divisor > MAX_STEPS {
            return Err(self.overrun(&format!("{} steps", MAX_STEPS / self.divisor)));
        }

        // A thread cannot have used more processor time than has elapsed.
        let next_reading = if self.metered_from.is_some() { MAX_PROCESSOR_TIME } else { UNMETERED };
        if read(ClockId::Monotonic).saturating_sub(self.started) * self.divisor > next_reading {
            let (used, most) = (read(ClockId::ThreadCPUTime), MAX_PROCESSOR_TIME / self.divisor);
            if used.saturating_sub(*self.metered_from.get_or_insert(used)) > most {
                return Err(self.overrun(&format!("{most:?} of processor time")));
            }
        }
        Ok(())
    }

    #[cold]
    fn overrun(&mut self, bound: &str) -> Reply {
        if self.divisor > 1 {
            return exceeded(&format!("{bound} while on probation for an earlier call"));
        }
        self.probation_end = self.started + PROBATION;
        exceeded(bound)
    }
}

fn read(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(watchdog: &mut Watchdog) -> usize {
        std::iter::from_fn(|| watchdog.step().ok()).count()
    }

    #[test]
    fn an_overrun_starts_a_probation_that_further_ones_do_not_extend() {
        let mut first = Watchdog::start(Duration::ZERO);
        assert!(steps(&mut first) <= 5_000);
        assert_eq!((first.divisor, first.probation_end), (1, first.started + PROBATION));

        let mut repeated = Watchdog::start(Duration::MAX);
        assert!(steps(&mut repeated) <= 250);
        assert_eq!(repeated.probation_end, Duration::MAX);
    }
}
