//! Diagnoses a slowdown with smaller calls: all calls are slower, each item is slower, or only large calls are.

use super::law::Law;

/// Divisors that derive the test sizes from the size that became slow.
const PARTS: [f64; 3] = [2.0, 6.0, 24.0];

/// Log-likelihood penalties of the explanations with a lower prior probability.
const PER_ITEM_HANDICAP: f64 = 0.5;
const WALL_HANDICAP: f64 = 2.0;

/// Tries smaller calls after a slow-down.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct SlowdownTest {
    /// The model before the slowdown, centered on the size that became slow.
    before: Law,
    ln_factor: f64,
    /// Log mean latencies measured so far.
    found: [f64; PARTS.len()],
    calls: usize,
}

/// The explanation of a slow-down.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Explanation {
    /// All calls are slower by the same factor, or each item is. Holds the updated model.
    Law(Law),
    /// Only large calls are slower. Holds the largest fast size, the smallest slow size and the model below the wall.
    Wall { fine: f64, slow: f64, law: Law },
}

impl SlowdownTest {
    /// Starts a test. Returns `None` if the size is too small to reduce further.
    pub(super) fn begin(before: Law, ln_factor: f64) -> Option<Self> {
        (before.size >= 4.0).then_some(Self { before, ln_factor, found: [0.0; PARTS.len()], calls: 0 })
    }

    /// The size to try next.
    pub(super) fn size(&self) -> f64 {
        self.size_of(self.calls)
    }

    fn size_of(&self, call: usize) -> f64 {
        (self.before.size / PARTS[call]).floor().max(1.0)
    }

    /// Returns the logarithm of the slowdown factor.
    pub(super) fn ln_factor(&self) -> f64 {
        self.ln_factor
    }

    /// The sizes that were tried, each with the logarithm of its mean latency.
    pub(super) fn found(&self) -> impl Iterator<Item = (f64, f64)> + use<> {
        let test = *self;
        (0..test.calls).map(move |call| (test.size_of(call), test.found[call]))
    }

    /// Records the latency of the tested size. Returns the explanation once the test is complete.
    pub(super) fn observe(&mut self, ln_mean: f64, variance: f64) -> Option<Explanation> {
        let size = self.size();
        self.found[self.calls] = ln_mean;
        self.calls += 1;

        // Continue while this size is also slow and smaller sizes remain.
        let distance = |law: &Law| (ln_mean - law.ln_latency_at(size)).abs();
        let slower = [self.before.slower(self.ln_factor), self.before.slower_per_item(self.ln_factor)];
        let is_as_before = slower.iter().all(|law| distance(&self.before) < distance(law));
        let is_last = self.calls == PARTS.len() || self.size_of(self.calls) >= size;
        (is_last || is_as_before).then(|| self.likeliest(slower, variance.max(0.0064)))
    }

    fn likeliest(&self, [slower, per_item]: [Law; 2], variance: f64) -> Explanation {
        let square = |law: &Law, call: usize| (self.found[call] - law.ln_latency_at(self.size_of(call))).powi(2);
        let likelihood = |law_of: &dyn Fn(usize) -> Law| -> f64 {
            -0.5 * (0..self.calls).map(|call| square(&law_of(call), call)).sum::<f64>() / variance
        };

        let mut best = (likelihood(&|_| slower), Explanation::Law(slower));
        let per_item = (likelihood(&|_| per_item) - PER_ITEM_HANDICAP, Explanation::Law(per_item));
        let walls = (0..self.calls).map(|first_fine| {
            let law_of = |call| if call < first_fine { slower } else { self.before };
            let slow = if first_fine == 0 { self.before.size } else { self.size_of(first_fine - 1) };
            let wall = Explanation::Wall { fine: self.size_of(first_fine), slow, law: self.before };
            (likelihood(&law_of) - WALL_HANDICAP, wall)
        });

        for candidate in std::iter::once(per_item).chain(walls) {
            if candidate.0 > best.0 {
                best = candidate;
            }
        }
        best.1
    }
}
