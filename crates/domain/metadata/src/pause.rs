//! The pause of a restored cluster, which may be a drill beside its original.
//!
//! A paused cluster serves its callers, but starts nothing that costs money or notifies someone.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The time from a cluster's latest restore until an operator resumed it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Pause {
    /// When the pause began, in Unix milliseconds.
    pub since_ms: i64,
    /// When it ended, in Unix milliseconds; `None` while it lasts.
    pub until_ms: Option<i64>,
}

impl Pause {
    /// Returns whether the cluster is still paused.
    pub fn is_active(self) -> bool {
        self.until_ms.is_none()
    }

    /// Returns how many of these Unix milliseconds belong to the pause.
    pub fn overlap_ms(self, period_ms: Range<i64>) -> i64 {
        let end_ms = period_ms.end.min(self.until_ms.unwrap_or(i64::MAX));
        end_ms.saturating_sub(period_ms.start.max(self.since_ms)).max(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_between_the_restore_and_the_resume_is_paused() {
        for (until_ms, period_ms, expected) in [
            (None, 0..5, 0),
            (None, 0..15, 5),
            (None, 12..99, 87),
            (Some(20), 0..99, 10),
            (Some(20), 15..99, 5),
            (Some(20), 25..99, 0),
            (Some(5), 0..99, 0),
        ] {
            assert_eq!(Pause { since_ms: 10, until_ms }.overlap_ms(period_ms.clone()), expected, "{period_ms:?}");
        }
    }
}
