//! Diagnoses a slowdown with smaller calls: all calls are slower, each item is slower, or only large calls are.

use super::law::Law;

/// The sizes that are tried, as parts of the size that became slow.
const PARTS: [f64; 3] = [2.0, 6.0, 24.0];

/// Log likelihood that the less likely explanations have to make up for.
const PER_ITEM_HANDICAP: f64 = 0.5;
const WALL_HANDICAP: f64 = 2.0;

/// Tries smaller calls after a slow-down.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct SlowdownTest {
    /// The law before the slow-down, around the size that became slow.
    before: Law,
    ln_factor: f64,
    /// Logarithms of the mean latencies that were found so far.
    found: [f64; PARTS.len()],
    calls: usize,
}

/// The explanation of a slow-down.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Explanation {
    /// Every call takes longer by the same factor, or each item does: the law of now.
    Law(Law),
    /// Only calls above a size are slower: the largest that is not, the smallest that is, and the law below.
    Wall { fine: f64, slow: f64, law: Law },
}

impl SlowdownTest {
    /// `None` where the size is too small to try smaller ones.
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

    /// The excess of the logarithm of latency beyond a wall.
    pub(super) fn ln_factor(&self) -> f64 {
        self.ln_factor
    }

    /// The sizes that were tried, each with the logarithm of its mean latency.
    pub(super) fn found(&self) -> impl Iterator<Item = (f64, f64)> + use<> {
        let test = *self;
        (0..test.calls).map(move |call| (test.size_of(call), test.found[call]))
    }

    /// The latency of the size that was tried; tells the explanation once it is clear.
    pub(super) fn observe(&mut self, ln_mean: f64, variance: f64) -> Option<Explanation> {
        let size = self.size();
        self.found[self.calls] = ln_mean;
        self.calls += 1;

        // Go on while calls are slow even at this size, and smaller ones are left to try.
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
