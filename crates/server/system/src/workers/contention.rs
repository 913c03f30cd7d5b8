//! Decides from a worker's scheduler statistics whether it should use the batch policy.

use std::time::Duration;

/// The shortest period over which the statistics are compared. It spans many time slices, and makes their reads negligible.
const PERIOD: Duration = Duration::from_millis(50);

/// The share of a period for which a worker must run. A less busy one has little to batch.
const MIN_RUNNING: f64 = 0.25;

/// The share of a period for which a worker must wait for a core. With less, the cores have capacity to spare.
const MIN_WAITING: f64 = 0.2;

/// Scales both shares under the batch policy, so that its savings do not end it.
const HYSTERESIS: f64 = 0.8;

/// A longer mean wait shows that other threads use up their time slices, which a request should not wait for.
const MAX_MEAN_WAIT: Duration = Duration::from_millis(1);

/// How long a worker keeps the normal policy after such waits. Retries of the batch policy then take 0.5% of the time.
const BACKOFF: Duration = Duration::from_secs(10);

/// The totals of a thread since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Statistics {
    running: Duration,
    /// Time for which the thread was runnable, but had no core.
    waiting: Duration,
    /// Number of times the thread was scheduled.
    runs: u64,
}

impl Statistics {
    /// Parses a `schedstat` file.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split_ascii_whitespace();
        let mut next = || fields.next()?.parse().ok();
        Some(Self { running: Duration::from_nanos(next()?), waiting: Duration::from_nanos(next()?), runs: next()? })
    }
}

/// The recent competition of one worker for a core.
#[derive(Default, PartialEq)]
pub(super) struct Contention {
    period_start: Duration,
    /// The totals at `period_start`, or `None` if the read failed.
    statistics: Option<Statistics>,
    backoff_until: Duration,
    favors_batch: bool,
}

impl Contention {
    /// At the end of a period, calls `read` and returns whether to use the batch policy in the next one.
    pub(super) fn update(&mut self, now: Duration, read: impl FnOnce() -> Option<Statistics>) -> Option<bool> {
        let elapsed = now.checked_sub(self.period_start).filter(|elapsed| *elapsed >= PERIOD)?;
        self.period_start = now;
        let (before, after) = std::mem::replace(&mut self.statistics, read()).zip(self.statistics).unwrap_or_default();
        let running = after.running.saturating_sub(before.running);
        let waiting = after.waiting.saturating_sub(before.waiting);

        let basis = elapsed.mul_f64(if self.favors_batch { HYSTERESIS } else { 1.0 });
        let (is_busy, competes) = (running >= basis.mul_f64(MIN_RUNNING), waiting >= basis.mul_f64(MIN_WAITING));
        let waits_long = waiting.div_duration_f64(MAX_MEAN_WAIT) > after.runs.saturating_sub(before.runs) as f64;
        if self.favors_batch && competes && waits_long {
            self.backoff_until = now + BACKOFF;
        }
        self.favors_batch = is_busy && competes && !waits_long && now >= self.backoff_until;
        Some(self.favors_batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Milliseconds running, milliseconds waiting, and runs.
    type Period = (u64, u64, u64);

    const BESIDE_EVENT_LOOPS: Period = (22, 20, 250);
    const BESIDE_COMPUTATION: Period = (22, 26, 8);

    fn decisions(periods: &[Period]) -> Vec<bool> {
        let (mut contention, mut totals) = (Contention::default(), Statistics::default());
        assert_eq!(contention.update(PERIOD, || Some(totals)), Some(false));
        let decide = |(number, (running, waiting, runs)): (u32, &Period)| {
            totals.running += Duration::from_millis(*running);
            totals.waiting += Duration::from_millis(*waiting);
            totals.runs += runs;
            contention.update(number * PERIOD, || Some(totals)).unwrap()
        };
        (2..).zip(periods).map(decide).collect()
    }

    #[test]
    fn only_a_busy_worker_that_waits_for_a_core_uses_the_batch_policy() {
        for calm in [(0, 0, 0), (0, 3, 1), (5, 20, 250), (40, 2, 250)] {
            assert_eq!(decisions(&[BESIDE_EVENT_LOOPS, calm, BESIDE_EVENT_LOOPS]), [true, false, true], "{calm:?}");
        }
    }

    #[test]
    fn a_load_just_below_the_thresholds_keeps_the_current_policy() {
        assert_eq!(decisions(&[(11, 9, 100), BESIDE_EVENT_LOOPS, (11, 9, 100)]), [false, true, true]);
    }

    #[test]
    fn long_waits_cause_a_backoff_only_under_the_batch_policy() {
        assert_eq!(decisions(&[BESIDE_COMPUTATION, BESIDE_EVENT_LOOPS]), [false, true]);

        let mut periods = [BESIDE_EVENT_LOOPS; 202];
        periods[1] = BESIDE_COMPUTATION;
        assert_eq!(decisions(&periods), [&[true][..], &[false; 200], &[true]].concat());
    }

    #[test]
    fn statistics_are_read_once_a_period_and_a_failed_read_restores_the_normal_policy() {
        let mut contention = Contention::default();
        let reads = ["0 0 0\n", "22000000 20000000 250\n", "1 2", "66000000 60000000 750\n"];
        for (number, (text, expected)) in (1..).zip(reads.into_iter().zip([false, true, false, false])) {
            assert_eq!(contention.update(number * PERIOD - PERIOD / 2, || panic!("read too early")), None);
            assert_eq!(contention.update(number * PERIOD, || Statistics::parse(text)), Some(expected), "{text}");
        }
    }
}
