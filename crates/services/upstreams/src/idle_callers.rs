//! Remembers the advice of callers between a report and their next request.
//!
//! Such a caller requests as many items as its last report advised, although the lane may have advised a smaller size
//! since. It has not ignored that size, so its call is no evidence that callers do.

use std::collections::VecDeque;
use std::time::Duration;

/// Maximum number of callers. Beyond it, the oldest is forgotten.
const MAX_CALLERS: usize = 256;

/// The size that each idle caller was advised, and when. Oldest first.
#[derive(Debug, Default)]
pub(crate) struct IdleCallers(VecDeque<(u32, Duration)>);

impl IdleCallers {
    /// Records a caller that has finished a batch and is advised `size`.
    pub(crate) fn add(&mut self, size: u32, now: Duration) {
        if self.0.len() == MAX_CALLERS {
            self.0.pop_front();
        }
        self.0.push_back((size, now));
    }

    /// Removes a caller that is granted `items`. Returns when it was advised that size, if it was.
    pub(crate) fn remove(&mut self, items: u32) -> Option<Duration> {
        let found = self.0.iter().rposition(|(size, _)| *size == items);
        let (_, advised_at) = self.0.remove(found.unwrap_or(0))?;
        found.map(|_| advised_at)
    }
}
