//! Selects the decisions to record.

/// Decisions per second that are recorded completely for any length of time.
const COMPLETE_PER_SECOND: u64 = 1_000;

/// Maximum allowance that quiet seconds accumulate for a burst.
const MAX_CREDIT: u64 = 10_000;

/// Decisions per second that are recorded above the allowance. At this rate, the ring holds over a minute.
const SAMPLES_PER_SECOND: u64 = 256;

/// A node's recording allowance.
pub(super) struct Sampler {
    /// Decisions in the current second.
    seen: u64,
    /// Decisions in the previous second if they exceeded the allowance, or else 0.
    overload: u64,
    credit: u64,
}

impl Default for Sampler {
    fn default() -> Self {
        Self { seen: 0, overload: 0, credit: MAX_CREDIT }
    }
}

impl Sampler {
    /// Counts `weight` decisions, and returns the number to skip next. It varies with `random`, so that periodic traffic
    /// is sampled evenly.
    pub(super) fn next_gap(&mut self, weight: u32, random: u64) -> u32 {
        self.seen += u64::from(weight);
        if !self.is_sampling() {
            return 0;
        }
        let one_in = self.seen.max(self.overload) / SAMPLES_PER_SECOND;
        u32::try_from(random % (2 * one_in)).unwrap_or(u32::MAX)
    }

    pub(super) fn is_sampling(&self) -> bool {
        self.seen.max(self.overload) > COMPLETE_PER_SECOND + self.credit
    }

    pub(super) fn end_second(&mut self) {
        let (seen, allowance) = (std::mem::take(&mut self.seen), COMPLETE_PER_SECOND + self.credit);
        self.overload = if seen > allowance { seen } else { 0 };
        self.credit = allowance.saturating_sub(seen).min(MAX_CREDIT);
    }
}
