//! SAGE: safe adaptive goodput estimation.
//!
//! SAGE models latency ([`law`]) and failure probability ([`failures`]) as functions of the batch size `b`. It picks
//! the size with the highest long-run goodput: `b · P(in time) · P(not failed) / T(b)` (the renewal-reward theorem; S.
//! Ross, "Introduction to Probability Models", section 7.4).
//!
//! Two caps override that optimum: the size beyond which calls are much slower ([`wall`]), and the number of items that
//! the upstream accepts ([`headroom`]). SAGE probes both at growing intervals. After a slowdown, it tries smaller sizes
//! to find the cause ([`explanation`]).
//!
//! An observation takes constant time and does not allocate.

mod change;
mod estimate;
mod explanation;
mod failures;
mod headroom;
mod law;
mod noise;
mod optimum;
mod wall;
mod warm_up;

use change::{ChangeDetector, Shift};
use estimate::Estimate;
use explanation::{Explanation, SlowdownTest};
use failures::Failures;
use headroom::Headroom;
use noise::Noise;
use optimum::Optimum;
use wall::Wall;
use warm_up::WarmUp;

use crate::{Advice, Controller, LaneLimits, Outcome, Reason};

/// Maximum growth factor per call: during a search, after a speedup, and otherwise.
const SEARCH_GROWTH: f64 = 2.0;
const CATCH_UP_GROWTH: f64 = 1.5;
const USUAL_GROWTH: f64 = 1.12;

/// Calls between probes of a smaller size while the overhead share is uncertain. Otherwise, it is four times longer.
const LOOK_INTERVAL: u32 = 10;

/// Standard deviation above which the overhead share counts as uncertain.
const UNCERTAIN_OVERHEAD: f64 = 0.15;

/// Probe sizes, as fractions of the current size. The last applies only if latency grows with size.
const LOOKS: [f64; 3] = [0.5, 0.25, 0.07];

/// Number of calls that the estimate takes to settle after a latency shift.
const SETTLING_CALLS: u32 = 3;

/// The default batch size controller: safe adaptive goodput estimation.
///
/// It models latency and failure probability as functions of the batch size, and picks the size with the highest
/// expected goodput. It stays below sizes that are much slower or that the upstream rejects, and probes them at growing
/// intervals.
#[derive(Clone, Copy, Debug)]
pub struct Sage {
    limits: LaneLimits,
    /// `None` before the first outcome.
    estimate: Option<Estimate>,
    noise: Noise,
    failures: Failures,
    warm_up: WarmUp,
    changes: ChangeDetector,
    wall: Option<Wall>,
    headroom: Headroom,
    experiment: Experiment,
    asked: Advice,
    calls: u32,
    /// Call number of the last probe of a smaller size, and the number of such probes.
    looked_at: u32,
    looks: u32,
    /// Remaining calls until the estimate has settled.
    settling: u32,
    /// Number of consecutive larger calls that were slower than predicted.
    suspicions: u32,
    growth: f64,
}

/// A series of calls that measures sizes other than the estimated optimum.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Experiment {
    None,
    /// Repeats a smaller size that outperformed the model. `advantage` sums its log throughput gain over `calls`.
    Look {
        size: u32,
        calls: u32,
        advantage: f64,
    },
    Slowdown(SlowdownTest),
}

impl Sage {
    /// Creates a controller that starts at the lane's initial size.
    pub fn new(limits: LaneLimits) -> Self {
        debug_assert!(limits.latency_s > 0.0 && limits.max_size > 0, "{limits:?}");
        Self {
            limits,
            estimate: None,
            noise: Noise::UNKNOWN,
            failures: Failures::UNKNOWN,
            warm_up: WarmUp::UNKNOWN,
            changes: ChangeDetector::default(),
            wall: None,
            headroom: Headroom::beyond(limits.max_size),
            experiment: Experiment::None,
            asked: Advice { size: limits.clamp(f64::from(limits.initial_size)), reason: Reason::Start },
            calls: 0,
            looked_at: 0,
            looks: 0,
            settling: SETTLING_CALLS + 1,
            suspicions: 0,
            growth: SEARCH_GROWTH,
        }
    }

    /// The next size and its reason, not rounded.
    fn choose(&mut self) -> (f64, Reason) {
        let Some(estimate) = self.estimate else { return (f64::from(self.asked.size), Reason::Start) };
        match &self.experiment {
            Experiment::Slowdown(test) => return (test.size(), Reason::Test),
            Experiment::Look { size, .. } => return (f64::from(*size), Reason::Look),
            Experiment::None => {}
        }

        // Move toward the optimum in bounded steps.
        let size = estimate.law.size;
        let optimum =
            Optimum { estimate: &estimate, noise: &self.noise, failures: &self.failures, limits: &self.limits };
        let best = optimum.size(self.calls);
        let most = (size * self.growth).max(size + 1.0);
        let (mut next, mut reason) = if best <= most { (best, Reason::Best) } else { (most, Reason::Growth) };

        // The caps override the optimum.
        if let Some(limited) = self.headroom.limit(next) {
            (next, reason) = limited;
        }
        if let Some(limited) = self.wall.as_mut().and_then(|wall| wall.limit(next)) {
            (next, reason) = limited;
        }
        if matches!(reason, Reason::HeadroomProbe | Reason::Bisection | Reason::CeilingProbe) {
            return (next, reason);
        }

        if reason != Reason::Growth && next >= 4.0 && self.is_time_to_look(&estimate) {
            return (next * self.next_look(&estimate), Reason::Look);
        }
        (next, reason)
    }

    fn is_time_to_look(&self, estimate: &Estimate) -> bool {
        let is_uncertain = estimate.shares.overhead > UNCERTAIN_OVERHEAD * UNCERTAIN_OVERHEAD;
        let is_cheap = self.warm_up.cost(&self.noise) == 0.0;
        let interval = if is_uncertain && is_cheap { LOOK_INTERVAL } else { 4 * LOOK_INTERVAL };
        self.calls.wrapping_sub(self.looked_at) >= interval
    }

    fn next_look(&mut self, estimate: &Estimate) -> f64 {
        let growth = 1.0 - estimate.law.overhead + estimate.law.congestion;
        let looks = if growth < 0.8 { &LOOKS[..2] } else { &LOOKS };
        let look = looks[self.looks as usize % looks.len()];
        self.looks = self.looks.wrapping_add(1);
        self.looked_at = self.calls;
        look
    }

    /// Updates the failure model and the headroom. Returns the number of accepted items, if any.
    fn observe_refusals(&mut self, outcome: &Outcome) -> Option<u32> {
        let taken = outcome.taken();
        self.failures.observe(if taken > 0 { taken } else { outcome.items }, taken == 0);
        if taken == 0 {
            return None;
        }

        let (sent, is_probe) = (f64::from(outcome.items), self.asked.reason == Reason::HeadroomProbe);
        if outcome.returned > 0 {
            self.headroom.refused(sent, f64::from(taken), is_probe);
        } else if self.headroom.took(sent, is_probe) {
            self.growth = SEARCH_GROWTH;
        }
        Some(taken)
    }

    /// Records the latency of a call that used the recommended size.
    fn observe_latency(&mut self, estimate: Estimate, taken: u32, latency_s: f64, was_refused: bool) {
        let (size, reason) = (f64::from(taken), self.asked.reason);
        let ln_mean = self.noise.ln_mean(latency_s);
        let error = ln_mean - estimate.law.ln_latency_at(size);

        // A partly accepted call does not test the recommended size.
        if taken == self.asked.size && self.meets_wall(&estimate, size, ln_mean, error) {
            return;
        }
        if reason == Reason::Look && estimate.law.size >= 2.0 && self.looks_again(&estimate, taken, ln_mean) {
            return;
        }

        let teaches_shares = was_refused
            || self.settling > 0
            || matches!(
                reason,
                Reason::Growth | Reason::Look | Reason::Bisection | Reason::CeilingProbe | Reason::HeadroomProbe
            );
        let mut learned = self.learn(estimate, taken, latency_s, teaches_shares);

        // Keep the model centered on the current size.
        let is_of_use = matches!(reason, Reason::Best | Reason::Ceiling | Reason::Headroom);
        if is_of_use || (size >= estimate.law.size && reason != Reason::Look) {
            if size != learned.law.size {
                learned.recentre(size);
            }
            if reason == Reason::Best {
                self.growth = USUAL_GROWTH;
            }
        }
        self.estimate = Some(learned);

        if self.settling == 0 && (is_of_use || reason == Reason::Growth) {
            let deviation = error / self.noise.deviation();
            if let Some(shift) = self.changes.observe(estimate.law, size, ln_mean, deviation) {
                self.shifted(shift, size);
            }
        }
    }

    /// Updates the latency model and the noise estimate with one call.
    fn learn(&mut self, mut estimate: Estimate, size: u32, latency_s: f64, teaches_shares: bool) -> Estimate {
        let ln_mean = self.noise.ln_mean(latency_s);
        estimate.learn(size, ln_mean, &self.noise, self.settling > 0, teaches_shares);
        self.noise.observe(size, latency_s);
        self.settling = self.settling.saturating_sub(1);
        estimate
    }

    /// Checks whether a larger call was slow enough to indicate a wall. If it returns true, do not fit the model to it.
    fn meets_wall(&mut self, estimate: &Estimate, size: f64, ln_mean: f64, error: f64) -> bool {
        let (reason, in_use) = (self.asked.reason, estimate.law.size);
        let is_search = matches!(reason, Reason::CeilingProbe | Reason::Bisection);
        let is_larger = matches!(reason, Reason::Growth | Reason::Best) && size > 1.004 * in_use;
        if !is_search && !is_larger {
            return false;
        }

        let deviation = (self.noise.variance + estimate.variance_at(size)).sqrt();
        let usual = (2.5 * deviation).max(0.2);
        let least = match &self.wall {
            Some(wall) if is_search => usual.min((0.5 * wall.excess).max(0.2)),
            _ => usual,
        };

        // Detect a larger call with significantly lower throughput.
        let loss = (in_use / size).ln() - estimate.law.ln_latency + ln_mean;
        let is_worse = reason == Reason::Growth
            && size > 1.3 * in_use
            && in_use >= 4.0
            && loss > (0.7 * self.noise.deviation()).max(0.1);
        if error <= least && !is_worse {
            self.passed(size);
            return false;
        }

        self.suspicions += 1;
        if is_search || self.suspicions >= 2 || error > (5.0 * deviation).max(0.6) {
            self.suspicions = 0;
            match &mut self.wall {
                Some(wall) if is_search => wall.stands(size, reason == Reason::CeilingProbe),
                _ => self.wall = Some(Wall::between(in_use.min(size - 1.0), size, error)),
            }
            self.growth = USUAL_GROWTH;
        }
        true
    }

    /// Records that a larger size was no slower than predicted.
    fn passed(&mut self, size: f64) {
        self.suspicions = 0;
        match (self.asked.reason, &mut self.wall) {
            (Reason::CeilingProbe, wall) => {
                *wall = None;
                self.growth = CATCH_UP_GROWTH;
            }
            (Reason::Bisection, Some(wall)) => wall.fine = size,
            _ => {}
        }
    }

    /// Repeats a smaller size that outperforms any smooth model. A lasting advantage indicates a wall below the current
    /// size. Returns true if the model must not be fitted to this call.
    fn looks_again(&mut self, estimate: &Estimate, taken: u32, ln_mean: f64) -> bool {
        let in_use = estimate.law.size;
        let gain = (f64::from(taken) / in_use).ln() - ln_mean + estimate.law.ln_latency;
        let (calls, advantage) = match self.experiment {
            Experiment::Look { size, calls, advantage } if size == taken => (calls + 1, advantage + gain),
            _ => (1, gain),
        };

        let (mean, count) = (advantage / f64::from(calls), f64::from(calls));
        let deviation = (self.noise.variance / count + estimate.level_variance).sqrt();
        let is_better = mean > (2.5 * deviation).max(0.35) && (calls >= 2 || mean > 5.0 * deviation);
        if is_better && f64::from(taken) < in_use {
            self.wall = Some(Wall::between(f64::from(taken), in_use, mean));
            self.growth = USUAL_GROWTH;
            let mut below = *estimate;
            below.recentre(f64::from(taken));
            below.law.ln_latency = ln_mean;
            below.level_variance = self.noise.variance / count;
            self.settle(below);
            return true;
        }

        let is_unclear = mean > (0.8 * deviation).max(0.25) && calls < 5;
        self.experiment =
            if is_unclear { Experiment::Look { size: taken, calls, advantage } } else { Experiment::None };
        is_unclear
    }

    /// Adopts a new latency level and discards earlier prediction errors.
    fn settle(&mut self, mut estimate: Estimate) {
        estimate.forget_errors();
        self.estimate = Some(estimate);
        self.experiment = Experiment::None;
        self.changes = ChangeDetector::default();
        self.settling = SETTLING_CALLS;
    }

    /// Handles a detected latency shift.
    fn shifted(&mut self, shift: Shift, size: f64) {
        let Some(mut estimate) = self.estimate else { return };
        let in_use = estimate.law.size;
        estimate.law = shift.before;
        estimate.recentre(in_use);
        estimate.forget_errors();

        // A small slowdown is not worth the calls needed to diagnose it.
        let is_large = shift.is_slower && shift.ln_factor > (2.0 * self.noise.deviation()).max(0.22);
        let test = is_large.then(|| SlowdownTest::begin(estimate.law.around(size), shift.ln_factor)).flatten();
        if let Some(test) = test {
            estimate.recentre(size);
            self.estimate = Some(estimate);
            self.experiment = Experiment::Slowdown(test);
            return;
        }

        estimate.law = estimate.law.slower(shift.ln_factor);
        estimate.level_variance += self.noise.variance / shift.calls;
        estimate.shares.overhead += 0.01;
        self.settle(estimate);
        if !shift.is_slower {
            self.growth = CATCH_UP_GROWTH;
        }
    }

    /// Records a diagnostic call made after a slowdown.
    fn observe_test(&mut self, mut test: SlowdownTest, mut estimate: Estimate, latency_s: f64) {
        let variance = self.noise.variance;
        let Some(explanation) = test.observe(self.noise.ln_mean(latency_s), variance) else {
            self.experiment = Experiment::Slowdown(test);
            return;
        };

        match explanation {
            Explanation::Wall { fine, slow, law } => {
                self.wall = Some(Wall::between(fine, slow, test.ln_factor()));
                self.growth = USUAL_GROWTH;
                estimate.law = law;
                estimate.recentre(fine);
                estimate.level_variance += 0.5 * variance;
            }
            Explanation::Law(law) => {
                self.wall = None;
                estimate.law = law;
                estimate.level_variance = estimate.level_variance.max(0.3 * variance);
                estimate.shares.overhead += 0.02;
                for (size, ln_mean) in test.found() {
                    estimate.learn(size as u32, ln_mean, &self.noise, true, true);
                }
            }
        }

        self.settle(estimate);
    }
}

impl Controller for Sage {
    fn next(&mut self) -> Advice {
        self.calls = self.calls.wrapping_add(1);
        let (size, reason) = self.choose();
        self.asked = Advice { size: self.limits.clamp(size.round()), reason };
        debug_assert!((1..=self.limits.max_size).contains(&self.asked.size), "{self:?}");
        self.asked
    }

    fn observe(&mut self, outcome: &Outcome) {
        if !outcome.is_measured() {
            return;
        }

        // A call limited by the queue improves the model's shares, but does not test the recommended size.
        if outcome.is_cut_short {
            if let (Some(estimate), Experiment::None) = (self.estimate, self.experiment) {
                self.failures.observe(outcome.items, outcome.taken() == 0);
                if outcome.taken() > 0 {
                    self.estimate = Some(self.learn(estimate, outcome.items, outcome.latency_s, true));
                }
            }
            return;
        }

        let Some(taken) = self.observe_refusals(outcome) else { return };
        let latency_s = self.warm_up.without(taken, outcome.latency_s, &self.noise);
        match (self.estimate, self.experiment) {
            (None, _) => self.estimate = Some(Estimate::first(taken, latency_s, &self.noise)),
            (Some(estimate), Experiment::Slowdown(test)) => self.observe_test(test, estimate, latency_s),
            (Some(estimate), _) => self.observe_latency(estimate, taken, latency_s, outcome.returned > 0),
        }
    }
}

#[cfg(test)]
mod tests;
