//! Decides whether failed calls are due to bad items or to the upstream.
//!
//! A call is reported when it ends, because the report releases its permits. Its cause is unknown at that time, so a
//! failure counts against the upstream only after earlier evidence: unrelated single items (samples) all failed, or all
//! items of a failed chunk succeeded later.

use std::collections::BTreeMap;

/// Consecutive failed calls after which sampling starts.
const SUSPICIOUS_CALLS: u32 = 4;

/// Consecutive failed samples that are attributed to bad items. With 10% of bad items, a fourth has a chance of 0.01%.
const EXCUSED_SAMPLES: u32 = 3;

/// Further excused samples from chunks that failed before a later call succeeded. Such chunks contain bad items.
const EXCUSED_SUSPECTS: u32 = 64;

/// The evidence of one run.
#[derive(Debug, Default)]
pub(super) struct Blame {
    failed_calls: u32,
    failed_samples: u32,
    failed_suspects: u32,
    /// The highest ID of a successful call.
    last_success: u64,
    /// Size and number of unsuccessful items of each bisected chunk, by call ID. An item is in at most one.
    bisections: BTreeMap<u64, (usize, usize)>,
    /// Failures of the upstream that were not reported as such.
    unreported: u32,
    largest_success: usize,
    /// Failures above `largest_success` without a bad item, and the calls that stay within that size because of them.
    oversized: u32,
    capped_calls: u32,
}

impl Blame {
    pub(super) fn needs_sample(&self) -> bool {
        self.failed_calls >= SUSPICIOUS_CALLS
    }

    /// Returns the number of consecutive failed samples that count against the upstream.
    pub(super) fn outage(&self) -> u32 {
        self.failed_samples.saturating_sub(EXCUSED_SAMPLES)
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.largest_success > 0
    }

    /// Returns the maximum size of the next call. Repeating a size that always fails would waste calls.
    pub(super) fn max_size(&self) -> usize {
        if self.capped_calls > 0 { self.largest_success } else { usize::MAX }
    }

    pub(super) fn bisect(&mut self, origin: u64, size: usize) {
        self.bisections.entry(origin).or_insert((size, size));
    }

    /// Records a failed sample. Returns true if it counts against the upstream.
    pub(super) fn sample_failed(&mut self, origin: Option<u64>) -> bool {
        if origin.is_some_and(|origin| origin < self.last_success) && self.failed_suspects < EXCUSED_SUSPECTS {
            self.failed_suspects += 1;
            return false;
        }
        self.failed_samples += 1;
        self.outage() > 0
    }

    /// Records another failed call. Returns true if it counts against the upstream.
    pub(super) fn call_failed(&mut self, is_fresh: bool) -> bool {
        self.failed_calls = self.failed_calls.saturating_add(1);
        let counts = is_fresh && self.unreported > 0;
        self.unreported -= u32::from(counts);
        counts
    }

    /// Records a call of `size` items, of which `succeeded` (at least one) succeeded.
    pub(super) fn succeeded(&mut self, id: u64, origin: Option<u64>, size: usize, succeeded: usize) {
        (self.failed_calls, self.failed_samples, self.failed_suspects) = (0, 0, 0);
        self.last_success = self.last_success.max(id);
        self.capped_calls = self.capped_calls.saturating_sub(1);
        if size > self.largest_success {
            self.largest_success = size;
            self.oversized = if origin.is_none() { 0 } else { self.oversized };
        }

        let Some((failed_size, left)) = origin.and_then(|origin| self.bisections.get_mut(&origin)) else { return };
        *left -= succeeded;
        if *left == 0 {
            self.unreported += 1;
            if *failed_size > self.largest_success {
                self.capped_calls = 8_u32.pow(self.oversized.min(3)) - 1;
                self.oversized += 1;
            }
        }
    }
}
