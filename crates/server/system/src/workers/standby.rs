//! Decides for how long a worker stands by.

use std::ops::Range;
use std::time::Duration;

/// Interval between two observations. Each preempts another thread if the cores are busy.
pub(super) const TICK: Duration = Duration::from_millis(4);

/// The CPU use of the process, in cores, for which one worker is enough. Under a lighter load, ticks would cost
/// more than wake-ups.
const MODERATE_LOAD: Range<f64> = 0.1..0.75;

/// The shortest period over which the load is measured.
const LOAD_PERIOD: Duration = Duration::from_millis(50);

/// How long no worker stands by after a task from another thread was delayed. A load that depends on such tasks must not
/// lose a tick for each.
const BACKOFF: Duration = Duration::from_millis(400);

/// The state of the runtime at one instant.
#[derive(Clone, Copy)]
pub(super) struct Observation {
    /// Time since the start of the runtime.
    pub(super) now: Duration,
    /// How often a worker has run out of tasks. It includes the worker that begins to stand by.
    pub(super) turns: u64,
    /// Whether any worker is neither parked nor standing by.
    pub(super) is_any_running: bool,
    /// Another thread has queued a task, and no worker is being woken for it.
    pub(super) has_waiting_task: bool,
}

#[derive(Default)]
pub(super) struct Standby {
    /// The start of the current period, and the CPU time until then.
    period: (Duration, Duration),
    /// Whether the load of the last period was moderate.
    is_moderate: bool,
    backoff_until: Duration,
    /// The turns at the last observation, if a worker was running then.
    running_at: Option<u64>,
    /// A worker has run for a whole tick, and none has run out of tasks. So it is blocked or saturated.
    is_stalled: bool,
}

impl Standby {
    /// Returns whether the worker sleeps for another tick. Otherwise it must park, so that tokio can wake it.
    pub(super) fn continues(&mut self, seen: Observation, cpu_time: impl FnOnce(Duration) -> Duration) -> bool {
        let Observation { now, turns, is_any_running, has_waiting_task } = seen;
        let (elapsed, cpu_before) = (now.saturating_sub(self.period.0), self.period.1);
        if elapsed >= LOAD_PERIOD {
            self.period = (now, cpu_time(now));
            self.is_moderate =
                MODERATE_LOAD.contains(&self.period.1.saturating_sub(cpu_before).div_duration_f64(elapsed));
        }
        if has_waiting_task && !is_any_running {
            self.backoff_until = now + BACKOFF;
        }
        self.is_stalled |= self.running_at == Some(turns);
        self.running_at = is_any_running.then_some(turns);
        self.is_moderate && now >= self.backoff_until && !self.is_stalled
    }

    /// Ends a stall, because all workers have run out of tasks. The turns of only some of them prove nothing about a
    /// blocked one.
    pub(super) fn note_idle(&mut self) {
        self.is_stalled = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64, turns: u64) -> Observation {
        Observation { now: Duration::from_millis(ms), turns, is_any_running: true, has_waiting_task: false }
    }

    fn half(now: Duration) -> Duration {
        now / 2
    }

    #[test]
    fn a_worker_stands_by_only_while_the_last_period_had_moderate_load() {
        let (mut standby, mut cpu_ms) = (Standby::default(), 0);
        assert!(!standby.continues(at(10, 1), half), "the load is unknown");
        for (period, (percent, expected)) in (1..).zip([(50, true), (5, false), (70, true), (80, false), (150, false)])
        {
            cpu_ms += percent;
            assert_eq!(standby.continues(at(100 * period, 1 + period), |_| Duration::from_millis(cpu_ms)), expected);
        }
    }

    #[test]
    fn a_tick_without_a_turn_suspends_standby_until_all_workers_are_idle() {
        let mut standby = Standby::default();
        let results = [(100, 1), (104, 2), (108, 2), (112, 3)];
        let results = results.map(|(ms, turns)| standby.continues(at(ms, turns), half));
        assert_eq!(results, [true, true, false, false]);
        standby.note_idle();
        assert!(standby.continues(at(113, 4), half));
    }

    #[test]
    fn a_pause_in_the_traffic_is_not_a_stall() {
        let mut standby = Standby::default();
        let results = [(100, false), (104, false), (108, true), (112, true)];
        let results =
            results.map(|(ms, is_any_running)| standby.continues(Observation { is_any_running, ..at(ms, 1) }, half));
        assert_eq!(results, [true, true, true, false]);
    }

    #[test]
    fn an_unserved_task_suspends_standby() {
        let mut standby = Standby::default();
        assert!(standby.continues(at(100, 1), half));
        assert!(standby.continues(Observation { has_waiting_task: true, ..at(100, 2) }, half));
        assert!(!standby.continues(Observation { has_waiting_task: true, is_any_running: false, ..at(101, 3) }, half));
        assert!(!standby.continues(at(500, 4), half));
        assert!(standby.continues(at(501, 5), half));
    }
}
