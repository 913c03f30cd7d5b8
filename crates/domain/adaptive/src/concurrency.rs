//! Adaptive concurrency control.
//!
//! More calls to a saturated upstream raise latency but not throughput. The controller therefore maximizes power, which
//! is throughput divided by latency (L. Kleinrock, "Power and deterministic rules of thumb for probabilistic problems
//! in computer communications", ICC 1979). Power has a single peak, which a [`UnimodalBandit`] finds.

use std::time::Duration;

use crate::{Controller, LaneLimits, Outcome, UnimodalBandit};

/// Maximum number of concurrent calls.
const MAX_CALLS: u32 = 1_000;

/// Recommends the total number of concurrent calls across all callers, based on observed latencies.
#[derive(Debug)]
pub struct Concurrency {
    controller: UnimodalBandit,
    /// The latency target. Slower calls are late.
    latency: Duration,
    advised: u32,
    round: Round,
    /// True if this round's calls started before the recommendation changed.
    is_settling: bool,
}

/// A measurement round, which has as many calls as the recommended concurrency.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    since: Duration,
    calls: u32,
    latency_s: f64,
    missed: u32,
    /// Sum of the fractions of failed items in partly successful calls.
    lost: f64,
}

impl Concurrency {
    /// A controller that starts with `first` concurrent calls. Calls that take longer than `latency` are late.
    pub fn new(first: u32, latency: Duration) -> Self {
        // Scale the target like the latencies in `observe`, which reports late calls through the outcome.
        let latency_s = latency.as_secs_f64().max(f64::MIN_POSITIVE) * f64::from(MAX_CALLS).sqrt();
        let limits = LaneLimits { latency_s, initial_size: first, max_size: MAX_CALLS };
        let mut controller = UnimodalBandit::new(limits);
        let advised = controller.next().size;
        Self { controller, latency, advised, round: Round::default(), is_settling: false }
    }

    /// Returns the recommended number of concurrent calls.
    pub fn advised(&self) -> u32 {
        self.advised
    }

    /// Records a call that completed at `now`. `is_done` is false if it failed or was rejected.
    pub fn observe(&mut self, latency: Duration, is_done: bool, now: Duration) {
        self.observe_items(latency, f64::from(u8::from(is_done)), now);
    }

    /// Records a call that completed at `now`. `success_rate` is the fraction of its items that succeeded, 0 to 1.
    pub fn observe_items(&mut self, latency: Duration, success_rate: f64, now: Duration) {
        let is_done = success_rate > 0.0;
        self.round.lost += if is_done { 1.0 - success_rate.min(1.0) } else { 0.0 };
        self.round.calls += 1;
        self.round.latency_s += latency.as_secs_f64();
        self.round.missed += u32::from(!is_done || latency > self.latency);
        if self.round.calls < self.advised {
            return;
        }

        let round = std::mem::replace(&mut self.round, Round { since: now, ..Round::default() });
        let lasted_s = now.saturating_sub(round.since).as_secs_f64();
        if self.is_settling || lasted_s <= 0.0 {
            self.is_settling = false;
            return;
        }

        // Calls in flight equal rate times latency (J. Little, "A proof for the queuing formula L = λW", 1961).
        // Counting started calls instead would include callers that never report.
        let at_once = (round.latency_s / lasted_s).round().clamp(1.0, f64::from(MAX_CALLS)) as u32;
        let is_missed = round.missed * 2 > round.calls;

        // Scaling latency by the square root of the concurrency makes goodput the square root of power.
        let latency_s = round.latency_s / f64::from(round.calls) * f64::from(at_once).sqrt();

        // Goodput counts only items that succeeded. The floor lets the bandit forget a bad round quickly.
        let busy_s = latency_s / (1.0 - round.lost / f64::from(round.calls)).max(0.05);
        self.controller.observe(&Outcome {
            items: at_once,
            returned: if is_missed { at_once } else { 0 },
            in_time: if is_missed { 0 } else { at_once },
            latency_s,
            busy_s,
            is_cut_short: at_once < self.advised,
        });
        let advised = self.controller.next().size;
        self.is_settling = advised != self.advised;
        self.advised = advised;
        debug_assert!((1..=MAX_CALLS).contains(&self.advised), "{self:?}");
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::collections::BinaryHeap;

    use fastrand::Rng;

    use super::*;

    /// The median advice of the second half of 20,000 calls to an upstream that works on so many at once.
    fn advised_for(workers: usize, latency: Duration, callers: usize) -> u32 {
        let (mut concurrency, mut random) = (Concurrency::new(1, Duration::from_secs(10)), Rng::with_seed(1));
        let mut free: BinaryHeap<Reverse<Duration>> = vec![Reverse(Duration::ZERO); workers].into();
        let mut calls: BinaryHeap<Reverse<(Duration, Duration)>> = BinaryHeap::new();
        let mut now = Duration::ZERO;
        let mut advised = Vec::new();
        for _call in 0..20_000 {
            while calls.len() < callers.min(concurrency.advised() as usize) {
                let Reverse(from) = free.pop().expect("there are workers");
                let end = from.max(now) + latency.mul_f64(0.8 + 0.4 * random.f64());
                free.push(Reverse(end));
                calls.push(Reverse((end, now)));
            }
            let Reverse((end, begun)) = calls.pop().expect("one at least is advised");
            now = end;
            concurrency.observe(end - begun, true, now);
            advised.push(concurrency.advised());
        }
        advised.drain(..10_000);
        advised.sort_unstable();
        advised[advised.len() / 2]
    }

    #[test]
    fn as_many_calls_are_advised_as_the_upstream_works_on() {
        for (workers, latency_ms) in [(1, 50), (4, 500), (16, 50), (16, 3_000), (100, 500)] {
            let advised = advised_for(workers, Duration::from_millis(latency_ms), usize::MAX);
            let expected = workers as u32 * 3 / 4..=workers as u32 * 3 / 2;
            assert!(expected.contains(&advised), "{advised} for {workers} workers, {latency_ms} ms a call");
        }
    }

    #[test]
    fn few_callers_raise_no_advice_that_was_never_tried() {
        let advised = advised_for(100, Duration::from_millis(500), 3);
        assert!((3..=12).contains(&advised), "{advised} for three callers");
    }

    #[test]
    fn no_latency_and_no_clock_breaks_it() {
        let mut concurrency = Concurrency::new(1, Duration::ZERO);
        for latency in [Duration::ZERO, Duration::MAX, Duration::from_nanos(1)] {
            for second in [5, 3, 3, 1 << 40, 0] {
                for is_done in [true, false] {
                    concurrency.observe(latency, is_done, Duration::from_secs(second));
                    assert!((1..=MAX_CALLS).contains(&concurrency.advised()));
                }
            }
        }
    }
}
