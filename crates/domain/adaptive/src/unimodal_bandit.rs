//! A multi-armed bandit over batch sizes, which assumes that goodput has a single peak.
//!
//! Source: R. Combes and A. Proutière, "Unimodal Bandits: Regret Lower Bounds and Optimal Algorithms", ICML 2014; with old outcomes
//! discounted, as in A. Garivier and E. Moulines, "On Upper-Confidence Bound Policies for Switching Bandit Problems", ALT 2011.

use crate::{Advice, Controller, LaneLimits, Outcome, Reason};

/// Decay factor applied to past outcomes after each call.
const DISCOUNT: f64 = 0.99;

/// Weight of the exploration bonus.
const CURIOSITY: f64 = 0.05;

/// Ratio between adjacent sizes, and the maximum number of sizes. Together they cover more than 10,000 items.
const RATIO: f64 = 1.25;
const MOST_SIZES: usize = 48;

/// A batch size and its statistics.
#[derive(Clone, Copy, Debug, Default)]
struct Arm {
    size: u32,
    /// Discounted totals of calls, on-time items and busy seconds.
    calls: f64,
    in_time: f64,
    busy_s: f64,
}

impl Arm {
    /// Returns on-time items per second, or `None` if there is too little data.
    fn goodput(&self) -> Option<f64> {
        (self.calls > 0.05).then(|| self.in_time / self.busy_s)
    }
}

/// Explores the batch sizes next to the best one so far.
#[derive(Clone, Debug)]
pub struct UnimodalBandit {
    arms: [Arm; MOST_SIZES],
    length: usize,
    /// Index of the last recommended arm.
    asked: usize,
    /// Number of times that each arm was the best.
    led: [u32; MOST_SIZES],
    /// True if a call counts for the arm of its own size, and not for the last recommended arm.
    is_shared: bool,
}

impl UnimodalBandit {
    /// Creates a controller that starts near the lane's initial size.
    pub fn new(limits: LaneLimits) -> Self {
        let (mut arms, mut length, mut size) = ([Arm::default(); MOST_SIZES], 0, 1.0_f64);
        while length < MOST_SIZES && size.round() < f64::from(limits.max_size) {
            arms[length].size = size.round() as u32;
            length += 1;
            size = (size * RATIO).max(size.round() + 1.0);
        }

        // The last arm is the maximum size.
        length = (length + 1).min(MOST_SIZES);
        arms[length - 1].size = limits.max_size.max(1);
        let asked = (0..length).min_by_key(|arm| arms[*arm].size.abs_diff(limits.initial_size)).unwrap_or(0);
        Self { arms, length, asked, led: [0; MOST_SIZES], is_shared: false }
    }

    /// Creates a controller for concurrent callers, whose calls follow older advice.
    pub(crate) fn shared(limits: LaneLimits) -> Self {
        Self { is_shared: true, ..Self::new(limits) }
    }

    /// Returns the best arm and its goodput.
    fn leader(&self) -> Option<(usize, f64)> {
        let known =
            self.arms[..self.length].iter().enumerate().filter_map(|(arm, known)| Some((arm, known.goodput()?)));
        known.max_by(|(_, left), (_, right)| left.total_cmp(right)).filter(|(_, goodput)| *goodput > 0.0)
    }

    /// Returns the arm with the highest upper confidence bound among the leader and its neighbors.
    fn most_promising(&self, leader: usize, goodput: f64) -> usize {
        let calls: f64 = self.arms.iter().map(|arm| arm.calls).sum();
        let promise = |arm: &usize| {
            let known = &self.arms[*arm];
            known.goodput().map_or(1.0, |own| own / goodput)
                + (CURIOSITY * calls.max(2.0).ln() / known.calls.max(0.05)).sqrt()
        };
        let neighbours = leader.saturating_sub(1)..(leader + 2).min(self.length);
        neighbours.max_by(|left, right| promise(left).total_cmp(&promise(right))).unwrap_or(leader)
    }
}

impl Controller for UnimodalBandit {
    fn next(&mut self) -> Advice {
        self.asked = match self.leader() {
            Some((leader, goodput)) => {
                // Use the leader for every third call, so that its statistics stay fresh.
                let led = self.led[leader];
                self.led[leader] = led.wrapping_add(1);
                if led.is_multiple_of(3) { leader } else { self.most_promising(leader, goodput) }
            }
            None if self.arms.iter().any(|arm| arm.calls > 0.05) => self.asked.saturating_sub(1),
            None => self.asked,
        };
        Advice { size: self.arms[self.asked].size, reason: Reason::Best }
    }

    fn observe(&mut self, outcome: &Outcome) {
        if !outcome.tells_of_size(self.arms[self.asked].size) {
            return;
        }
        for arm in &mut self.arms {
            arm.calls *= DISCOUNT;
            arm.in_time *= DISCOUNT;
            arm.busy_s *= DISCOUNT;
        }

        let sent = self.arms.iter().position(|arm| self.is_shared && arm.size == outcome.items);
        let arm = &mut self.arms[sent.unwrap_or(self.asked)];
        arm.calls += 1.0;
        arm.in_time += f64::from(outcome.in_time);
        arm.busy_s += outcome.busy_s;
    }
}
