//! Spaces out the scans of all limits in a shard that has many.

/// Up to this many limits are scanned in every step. More are scanned once every `STEPS_PER_SCAN` steps.
pub(super) const FEW_LIMITS: usize = 256;
const STEPS_PER_SCAN: usize = 64;

/// Number of steps since the last scan of all limits.
#[derive(Debug, Default)]
pub(super) struct ScanSteps(usize);

impl ScanSteps {
    /// Counts a step. If a scan is due, returns the number of steps that it covers.
    pub(super) fn steps_due(&mut self, limits: usize) -> Option<usize> {
        self.0 += 1;
        let is_due = limits <= FEW_LIMITS || self.0 >= STEPS_PER_SCAN;
        is_due.then(|| std::mem::take(&mut self.0))
    }
}
