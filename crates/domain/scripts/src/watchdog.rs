//! Ends a script that runs for too long.
//!
//! Steps are the usual bound, because they are the same on every run. Their cost varies, so processor time is the
//! backstop. Elapsed time would also end a correct script whose thread was preempted.

use std::collections::VecDeque;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tollgate_counters::Reply;

use crate::Digest;
use crate::bounds::{MAX_PROCESSOR_TIME, MAX_STEPS, PROBATION, PROBATION_DIVISOR, exceeded};

/// Reading the processor time takes a system call, so it counts only after this much time has elapsed.
const UNMETERED: Duration = Duration::from_micros(500);

/// Maximum keys for which one script is on probation. Beyond it, the oldest probation ends early.
const MAX_PROBATIONS: usize = 16;

/// The first keys of one script's recent overruns, each with the monotonic time at which its [`PROBATION`] ends. Calls
/// on other keys keep their full bounds, because a failed call may admit a request.
#[derive(Default)]
pub(crate) struct Probations(VecDeque<(Digest, Duration)>);

impl Probations {
    /// Starts to watch a call whose first key is `key`.
    pub(crate) fn watch(&mut self, key: &[u8]) -> Watchdog {
        let started = read(ClockId::Monotonic);
        self.0.retain(|(_, end)| started < *end);
        let digest = (!self.0.is_empty()).then(|| Digest::of(key));
        let divisor = if self.0.iter().any(|(other, _)| Some(*other) == digest) { PROBATION_DIVISOR } else { 1 };
        Watchdog { steps: 0, started, metered_from: None, divisor, has_overrun: false }
    }

    /// Starts a probation if the call has overrun its full bounds.
    pub(crate) fn record(&mut self, key: &[u8], watchdog: &Watchdog) {
        if watchdog.has_overrun {
            if self.0.len() == MAX_PROBATIONS {
                self.0.pop_front();
            }
            self.0.push_back((Digest::of(key), watchdog.started + PROBATION));
        }
    }
}

/// The work of one call.
pub(crate) struct Watchdog {
    steps: u32,
    started: Duration,
    /// The thread's processor time when [`UNMETERED`] had passed.
    metered_from: Option<Duration>,
    /// Divides all bounds. It is 1 unless the script is on probation.
    divisor: u32,
    /// True if the call has exceeded its full bounds.
    has_overrun: bool,
}

impl Watchdog {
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
        self.has_overrun = true;
        exceeded(bound)
    }
}

fn read(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap_or_default()
}
