//! Keeps a controller below the batch size at which failed items reduce goodput.
//!
//! A failed item does not show whether the item was bad or the call was too large. A [`Trial`] of a smaller size does.
//! If the smaller size wins, it becomes the controller's maximum, and further trials bisect the range between the two.
//! Trials above that ceiling follow at growing intervals, and remove it when failures stop depending on the size.

mod trial;

use trial::{Trial, Verdict};

use crate::{Advice, Controller, LaneLimits, Outcome, Reason};

/// Fraction of failed items below which a smaller size cannot gain enough to justify a trial.
const TOLERATED_LOSS: f64 = 0.05;

/// Completely failed calls that justify a trial, if no call of their size succeeded in between. The controllers handle
/// random failures themselves, so a size that has succeeded before requires more evidence.
const FAILED_NEW_CALLS: u32 = 4;
const FAILED_CALLS: u32 = 16;

/// Calls between trials: initially, and at most. The maximum keeps failed probes below 1% of the calls.
const FIRST_INTERVAL: u32 = 16;
const LONGEST_INTERVAL: u32 = 128;

/// Sizes of successive downward trials, as fractions of the items that succeeded. A cliff can be far below that number.
const FRACTIONS: [f64; 3] = [1.0, 0.25, 0.04];

/// Maximum size of a downward trial relative to the current size. Closer sizes are hard to distinguish.
const NEAREST: f64 = 0.75;

/// Size of a probe relative to the ceiling.
const PROBE: f64 = 1.4;

/// Ratio between two sizes at which bisection stops.
const PRECISION: f64 = 1.15;

/// Creates the controller that chooses sizes up to the ceiling.
pub(crate) type Factory = fn(LaneLimits) -> Box<dyn Controller + Send>;

/// Wraps a controller, whose advice is unchanged while items succeed.
pub(crate) struct SuccessCeiling {
    limits: LaneLimits,
    factory: Factory,
    controller: Box<dyn Controller + Send>,
    /// The controller's maximum size. It equals the lane's maximum while failures do not depend on the size.
    ceiling: u32,
    /// The upper end of the range that is being bisected.
    too_large: Option<u32>,
    trial: Option<Trial>,
    downward: Schedule,
    upward: Schedule,
    /// Consecutive downward trials that did not lower the ceiling.
    misses: usize,
    /// Moving average of the fraction of failed items.
    usual_loss: f64,
    /// The fraction of failed items that caused the last downward trial. It slowly follows later calls.
    tested_loss: f64,
    /// Size of the last call whose items succeeded, until a trial uses it.
    last_good: Option<u32>,
    /// Number of completely failed calls since a call of their size succeeded, and the smallest of their sizes.
    failed_calls: u32,
    failed_size: u32,
    largest_success: u32,
}

/// Exponential backoff between trials, in calls.
#[derive(Clone, Copy, Debug, Default)]
struct Schedule {
    left: u32,
    interval: u32,
}

impl Schedule {
    fn back_off(&mut self) {
        self.interval = (2 * self.interval).clamp(FIRST_INTERVAL, LONGEST_INTERVAL);
        self.left = self.interval;
    }

    /// Counts a call. Returns true if a trial is due.
    fn tick(&mut self) -> bool {
        self.left = self.left.saturating_sub(1);
        self.left == 0
    }
}

impl SuccessCeiling {
    pub(crate) fn new(limits: LaneLimits, factory: Factory) -> Self {
        Self {
            limits,
            factory,
            controller: factory(limits),
            ceiling: limits.max_size,
            too_large: None,
            trial: None,
            downward: Schedule::default(),
            upward: Schedule::default(),
            misses: 0,
            usual_loss: 0.0,
            tested_loss: 0.0,
            last_good: None,
            failed_calls: 0,
            failed_size: u32::MAX,
            largest_success: 0,
        }
    }

    /// Records a call. Returns the fraction of its items that may have failed because of its size.
    fn loss(&mut self, outcome: &Outcome) -> f64 {
        if outcome.taken() == 0 {
            let is_throttled = outcome.busy_s > outcome.latency_s;
            if is_throttled {
                return 0.0;
            }
            self.failed_calls = self.failed_calls.saturating_add(1);
            self.failed_size = self.failed_size.min(outcome.items);
            let required = if self.failed_size > self.largest_success { FAILED_NEW_CALLS } else { FAILED_CALLS };
            return if self.failed_calls >= required { 1.0 } else { 0.0 };
        }

        self.largest_success = self.largest_success.max(outcome.items);
        if outcome.items >= self.failed_size {
            (self.failed_calls, self.failed_size) = (0, u32::MAX);
        }
        let loss = f64::from(outcome.failed(&self.limits)) / f64::from(outcome.items);
        if loss < TOLERATED_LOSS {
            self.last_good = Some(outcome.items);
        }
        loss
    }

    /// Returns the trial that a regular call justifies, if any.
    fn trial_after(&mut self, outcome: &Outcome) -> Option<Trial> {
        let (size, loss) = (outcome.items.min(self.ceiling), self.loss(outcome));
        let (may_shrink, may_grow) = (self.downward.tick(), self.upward.tick());

        // The standard deviation of a call's loss is at most 0.5 / √items. A jump of three overrides the schedule.
        let has_jumped = loss - self.tested_loss > (1.5 / f64::from(outcome.items).sqrt()).max(0.2);
        self.usual_loss += 0.25 * (loss - self.usual_loss);
        self.tested_loss += 0.02 * (loss - self.tested_loss);
        let is_lossy = loss.min(self.usual_loss) >= TOLERATED_LOSS;
        if size > 1 && outcome.items <= self.ceiling && (has_jumped || (may_shrink && is_lossy)) {
            self.tested_loss = loss;
            return Some(Trial::downward(size, self.size_below(size, loss)));
        }

        let ceiling = f64::from(self.ceiling);
        let is_binding = self.ceiling < self.limits.max_size && f64::from(size) * PROBE >= ceiling;
        (may_grow && is_binding).then(|| Trial::upward(self.ceiling, self.limits.clamp((ceiling * PROBE).ceil())))
    }

    /// Chooses the size to compare with a call of `size` items that lost the fraction `loss`.
    fn size_below(&mut self, size: u32, loss: f64) -> u32 {
        let last_good = self.last_good.take().filter(|good| *good < size && loss > 0.5);
        let (items, fraction) = (f64::from(size), FRACTIONS[self.misses % FRACTIONS.len()]);
        let guess = if loss < 1.0 {
            (items * (1.0 - loss).min(NEAREST) * fraction).max(items.sqrt())
        } else {
            items.sqrt() * fraction
        };
        last_good.unwrap_or(guess.round() as u32).clamp(1, size - 1)
    }

    fn conclude(&mut self, trial: &Trial, verdict: Verdict) {
        match (trial.is_upward, verdict) {
            (false, Verdict::Smaller) => {
                self.restart(trial.smaller, trial.smaller);
                (self.too_large, self.misses) = (Some(trial.larger), 0);
            }
            (false, Verdict::Larger) if trial.smaller < trial.larger / 2 => {
                // Failures depend on the size, and the peak may be between the two.
                self.trial = Some(Trial::downward(trial.larger, trial.smaller.midpoint(trial.larger)));
                return;
            }
            (false, Verdict::Larger) => {
                self.misses = 0;
                self.downward.back_off();
            }
            (false, Verdict::Independent | Verdict::Unknown) => {
                self.misses = self.misses.wrapping_add(1);
                self.downward.back_off();
            }
            (true, Verdict::Smaller) => self.too_large = self.too_large.and(Some(trial.larger)),
            (true, Verdict::Unknown) => self.too_large = None,
            // If many items still fail, the trial may have missed a gradual increase, so the ceiling only rises.
            (true, Verdict::Independent) if self.too_large.is_none() && self.usual_loss < 3.0 * TOLERATED_LOSS => {
                self.restart(trial.larger, self.limits.max_size);
            }
            (true, Verdict::Larger | Verdict::Independent) => self.restart(trial.larger, trial.larger),
        }

        self.trial = self.bisection();
        if self.trial.is_none() && (self.too_large.take().is_some() || trial.is_upward) {
            self.upward.back_off();
        }
        debug_assert!((1..=self.limits.max_size).contains(&self.ceiling), "ceiling of {}", self.ceiling);
    }

    fn bisection(&self) -> Option<Trial> {
        let (low, high) = (f64::from(self.ceiling), f64::from(self.too_large?));
        let is_wide = high > (low * PRECISION).max(low + 1.0);
        is_wide.then(|| Trial::upward(self.ceiling, (low * high).sqrt().round() as u32))
    }

    /// Replaces the controller, whose estimates describe sizes on the other side of the ceiling.
    fn restart(&mut self, initial_size: u32, ceiling: u32) {
        self.controller = (self.factory)(LaneLimits { initial_size, max_size: ceiling, ..self.limits });
        (self.ceiling, self.tested_loss) = (ceiling, 0.0);
        (self.downward, self.upward) = Default::default();
        (self.failed_calls, self.failed_size) = (0, u32::MAX);
    }
}

impl Controller for SuccessCeiling {
    fn next(&mut self) -> Advice {
        let Some(trial) = &self.trial else {
            let advice = self.controller.next();
            let is_capped = advice.size == self.ceiling && self.ceiling < self.limits.max_size;
            return if is_capped { Advice { reason: Reason::Headroom, ..advice } } else { advice };
        };
        let reason = match (trial.is_upward, self.too_large) {
            (false, _) => Reason::Test,
            (true, Some(_)) => Reason::Bisection,
            (true, None) => Reason::HeadroomProbe,
        };
        Advice { size: trial.size(), reason }
    }

    fn observe(&mut self, outcome: &Outcome) {
        if outcome.items == 0 {
            return;
        }
        let Some(mut trial) = self.trial else {
            self.controller.observe(outcome);
            self.trial = self.trial_after(outcome);
            return;
        };
        match trial.observe(outcome) {
            Some(verdict) => self.conclude(&trial, verdict),
            None => self.trial = Some(trial),
        }
    }
}
