//! Loads a future into the CPU cache before it is polled.

use std::future::poll_fn;
use std::pin::Pin;

use prefetch_index::prefetch_index;

const CACHE_LINE_BYTES: usize = 64;

/// Prefetches all of `future` at each poll.
///
/// A connection's future has a few kilobytes, and leaves the cache while others are served. A poll would miss once in
/// each nested future, one after the other. Prefetching overlaps those misses.
pub(super) fn prefetched<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    poll_fn(move |context| {
        // `prefetch_index` accepts any index and reads nothing, so an empty slice reaches every address.
        let base: &[u8] = &[];
        let start = (&raw const *future).addr().wrapping_sub(base.as_ptr().addr());
        (0..size_of::<F>())
            .step_by(CACHE_LINE_BYTES)
            .for_each(|offset| prefetch_index(base, start.wrapping_add(offset)));
        future.as_mut().poll(context)
    })
}
