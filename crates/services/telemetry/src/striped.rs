//! Striped values, which reduce contention between threads.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Number of copies of each value. Additional threads share copies, which adds contention but loses no updates.
const STRIPES: usize = 8;

/// One copy of a value per group of threads, so that two threads rarely write to the same cache line.
#[derive(Default)]
pub(super) struct Striped<T>([Padded<T>; STRIPES]);

/// Aligns a value to two cache lines, because CPUs prefetch lines in pairs.
#[derive(Default)]
#[repr(align(128))]
struct Padded<T>(T);

impl<T> Striped<T> {
    /// Returns the calling thread's copy.
    pub(super) fn mine(&self) -> &T {
        &self.0[stripe()].0
    }

    /// All copies.
    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|padded| &padded.0)
    }
}

/// Returns the calling thread's stripe index, assigned round-robin on first use.
#[inline]
fn stripe() -> usize {
    const UNKNOWN: usize = usize::MAX;
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static STRIPE: Cell<usize> = const { Cell::new(UNKNOWN) };
    }
    STRIPE.with(|known| {
        if known.get() == UNKNOWN {
            known.set(NEXT.fetch_add(1, Ordering::Relaxed) % STRIPES);
        }
        known.get()
    })
}
