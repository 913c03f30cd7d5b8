//! The durations for which denials block a key.

use serde::{Deserialize, Serialize};

use crate::LimitError;
use crate::calendar::DAY_NS;

const MAX_DURATIONS: usize = 8;

const MILLISECOND_NS: i64 = 1_000_000;
const MIN_DURATION_NS: i64 = 1_000 * MILLISECOND_NS;
const MAX_DURATION_NS: i64 = 30 * DAY_NS;

/// The duration of a key's first block, and those of its repeats. The last one applies to all further repeats.
///
/// The default has no durations. It enforces the existing blocks, and starts no new one.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Lockout {
    /// Padded with zeros. An array keeps a request free of allocations.
    durations_ms: [u32; MAX_DURATIONS],
}

impl Lockout {
    /// Creates a lockout from durations in nanoseconds, which are truncated to milliseconds.
    ///
    /// # Errors
    /// Returns an error if there are more than 8, or if one is not between a second and 30 days.
    pub fn new(durations_ns: &[i64]) -> Result<Self, LimitError> {
        if durations_ns.len() > MAX_DURATIONS {
            return Err(LimitError::new("lockout", format!("must have at most {MAX_DURATIONS} durations")));
        }
        let mut lockout = Self::default();
        for (duration_ms, duration_ns) in lockout.durations_ms.iter_mut().zip(durations_ns) {
            if !(MIN_DURATION_NS..=MAX_DURATION_NS).contains(duration_ns) {
                return Err(LimitError::new("lockout", "must have durations from 1s to 30d, such as `[15m, 1h, 24h]`"));
            }
            *duration_ms = (duration_ns / MILLISECOND_NS) as u32;
        }
        Ok(lockout)
    }

    /// The durations in nanoseconds.
    pub fn durations_ns(self) -> impl Iterator<Item = i64> {
        self.durations_ms.into_iter().take_while(|ms| *ms > 0).map(|ms| i64::from(ms) * MILLISECOND_NS)
    }

    /// The duration of a block that follows `earlier` ones, in nanoseconds.
    pub(crate) fn duration_ns(self, earlier: u8) -> Option<i64> {
        self.durations_ns().take(usize::from(earlier) + 1).last()
    }
}
