//! Selects the requests whose keys are counted. Under load, most requests only advance their thread's counter.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::denials::sampled_weight;
use crate::striped::Striped;

/// Requests counted individually per stripe and period. The sampling rate then halves whenever their number doubles.
const EXACT_REQUESTS: u64 = 2_048;

/// The number of requests in the current period.
#[derive(Default)]
pub(super) struct KeySampling {
    requests: Striped<AtomicU64>,
    /// Varies the sampled positions between periods, so that periodic traffic is not sampled alike each time.
    offset: AtomicU64,
}

impl KeySampling {
    /// Returns the calling thread's handle for sampling a batch of requests.
    #[inline]
    pub(super) fn batch(&self) -> SampledBatch<'_> {
        let stripe = self.requests.mine();
        let first = stripe.load(Ordering::Relaxed);
        let offset = self.offset.load(Ordering::Relaxed);
        SampledBatch { stripe, offset, one_in: one_in(first), first, next: Cell::new(first) }
    }

    /// Starts a new period. Returns the number that a count of the previous one may lack.
    pub(super) fn restart(&self) -> u64 {
        let requests = self.requests.iter().map(|count| count.swap(0, Ordering::Relaxed)).max().unwrap_or(0);
        self.offset.fetch_add(requests, Ordering::Relaxed);
        one_in(requests) - 1
    }
}

/// Numbers a batch of requests locally, and updates the shared counter once, when it is dropped. Threads of one stripe
/// can use the same numbers, which only shifts the sampled positions.
pub(super) struct SampledBatch<'a> {
    stripe: &'a AtomicU64,
    offset: u64,
    /// The inverse of the sampling rate for the whole batch.
    one_in: u64,
    first: u64,
    next: Cell<u64>,
}

impl SampledBatch<'_> {
    /// Returns the number of requests that the next one stands for, or 0 to skip it.
    #[inline]
    pub(super) fn next_weight(&self) -> u64 {
        let number = self.next.replace(self.next.get() + 1);
        sampled_weight(number.wrapping_add(self.offset), self.one_in)
    }
}

impl Drop for SampledBatch<'_> {
    #[inline]
    fn drop(&mut self) {
        self.stripe.fetch_add(self.next.get() - self.first, Ordering::Relaxed);
    }
}

/// Returns the inverse of the sampling rate after this many requests.
#[inline]
fn one_in(requests: u64) -> u64 {
    (requests / EXACT_REQUESTS + 1).next_power_of_two()
}
