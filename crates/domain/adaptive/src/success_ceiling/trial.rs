//! Compares two batch sizes by the items that succeed.

use crate::Outcome;

/// Calls of each size after which a trial ends without a significant difference.
const MAX_PAIRS: u32 = 4;

/// Calls after which a trial is abandoned, because callers do not send both sizes.
const MAX_CALLS: u32 = 64;

/// A difference in success rates, in standard errors, that chance produces about once in 1,000 comparisons.
const SIGNIFICANT: f64 = 3.0;

/// The result of a trial.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    /// The larger size loses so many items that the smaller one is better.
    Smaller,
    /// The larger size loses more items, but is still better.
    Larger,
    /// Both sizes have the same success rate.
    Independent,
    /// Callers did not send both sizes, or no item succeeded.
    Unknown,
}

/// Alternates between two sizes, so that a failure rate that changes over time affects both equally.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trial {
    pub(super) smaller: u32,
    pub(super) larger: u32,
    /// True if the smaller size is in use. Keeping it requires less evidence than shrinking to it.
    pub(super) is_upward: bool,
    /// The calls of the smaller and of the larger size.
    samples: [Sample; 2],
    /// Number of calls of any size.
    calls: u32,
}

/// Totals of the calls of one size.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    calls: u32,
    items: f64,
    succeeded: f64,
    busy_s: f64,
    /// The highest success rate of a call.
    best_rate: f64,
}

impl Sample {
    fn rate(&self) -> f64 {
        self.succeeded / self.items
    }
}

impl Trial {
    pub(super) fn downward(from: u32, to: u32) -> Self {
        debug_assert!(to < from, "{to} is not below {from}");
        Self { smaller: to, larger: from, is_upward: false, samples: Default::default(), calls: 0 }
    }

    pub(super) fn upward(from: u32, to: u32) -> Self {
        Self { is_upward: true, ..Self::downward(to, from) }
    }

    /// Returns the size that has fewer calls.
    pub(super) fn size(&self) -> u32 {
        if self.samples[0].calls <= self.samples[1].calls { self.smaller } else { self.larger }
    }

    /// Records a call under the size that was sent, because concurrent callers follow older advice.
    pub(super) fn observe(&mut self, outcome: &Outcome) -> Option<Verdict> {
        let (items, succeeded) = (f64::from(outcome.items), f64::from(outcome.in_time.min(outcome.items)));
        self.calls += 1;
        let expired = (self.calls >= MAX_CALLS).then_some(Verdict::Unknown);
        let is_unrelated = outcome.items < self.smaller / 2 || (self.is_upward && outcome.items > self.larger);
        if is_unrelated {
            return expired;
        }

        let sample = &mut self.samples[usize::from(outcome.items > self.smaller)];
        sample.calls += 1;
        sample.items += items;
        sample.succeeded += succeeded;
        sample.busy_s += outcome.busy_s;
        sample.best_rate = sample.best_rate.max(succeeded / items);
        self.verdict().or(expired)
    }

    fn verdict(&self) -> Option<Verdict> {
        let [small, large] = self.samples;
        let pairs = small.calls.min(large.calls);
        if small.calls > 0 && small.succeeded + large.succeeded == 0.0 {
            return Some(Verdict::Unknown);
        }
        if pairs == 0 {
            return None;
        }

        // Failures come in bursts, so shrinking requires that every larger call is worse.
        let rate = if self.is_upward { large.rate() } else { large.best_rate };
        if rate >= small.rate() {
            return Some(Verdict::Independent);
        }

        // A two-proportion z-test.
        let pooled = (small.succeeded + large.succeeded) / (small.items + large.items);
        let error = (pooled * (1.0 - pooled) * (1.0 / small.items + 1.0 / large.items)).sqrt();
        let difference = (small.rate() - large.rate()) / error;
        let is_significant = match (self.is_upward, pairs >= MAX_PAIRS) {
            (true, true) => difference > SIGNIFICANT / 2.0,
            (true, false) => difference > SIGNIFICANT,
            (false, _) => difference > SIGNIFICANT && pairs >= 2,
        };
        if !is_significant {
            return (pairs >= MAX_PAIRS).then_some(Verdict::Independent);
        }
        Some(if self.gain() > 1.0 { Verdict::Larger } else { Verdict::Smaller })
    }

    /// Returns the goodput of the larger size relative to the smaller. The success rate has extra weight: at equal
    /// goodput, the size that wastes fewer items is better.
    fn gain(&self) -> f64 {
        let [small, large] = self.samples;
        let calls = f64::from(large.calls) / f64::from(small.calls);
        let growth = large.items / small.items / calls;

        // The bounds filter latency noise, and ensure that failing fast is no advantage.
        let slowdown = (large.busy_s / small.busy_s / calls).max(1.0).min(growth);
        growth / slowdown * (large.rate() / small.rate()).powf(1.5)
    }
}
