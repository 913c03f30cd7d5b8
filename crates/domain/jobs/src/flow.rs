//! The messages of a tenant that are ready, in lines.

use serde::{Deserialize, Serialize};

use crate::ids::BatchId;
use crate::queue::{HIGHEST_PRIORITY, LOWEST_PRIORITY};

/// Waiting so long raises a message by one priority, so that none waits for ever behind others.
const AGEING_MS: i64 = 60_000;

const PRIORITIES: usize = LOWEST_PRIORITY as usize;

/// A batch in a line.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Line {
    pub(crate) batch: BatchId,
    /// Since when it stands there, by the group's clock.
    pub(crate) since_ms: i64,
}

/// A tenant of a queue.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Flow {
    /// Virtual time up to which it was served.
    pub(crate) served_until: u64,
    /// Since when the first batch of each line stands there.
    pub(crate) since_ms: [Option<i64>; PRIORITIES],
}

impl Flow {
    /// True if none of its messages is ready.
    pub(crate) fn is_idle(&self) -> bool {
        self.since_ms.iter().all(Option::is_none)
    }

    /// The highest priority of a line, raised by the time of waiting, and the priority as it was given. Among equals the one that waits longest.
    pub(crate) fn first(&self, now_ms: i64) -> Option<(u8, u8)> {
        let lines = (HIGHEST_PRIORITY..).zip(&self.since_ms);
        let raised = lines.filter_map(|(priority, since_ms)| {
            let raised_by = now_ms.saturating_sub((*since_ms)?).max(0) / AGEING_MS;
            let raised = priority.saturating_sub(u8::try_from(raised_by).unwrap_or(u8::MAX));
            Some((raised.max(HIGHEST_PRIORITY), *since_ms, priority))
        });
        raised.min().map(|(raised, _, priority)| (raised, priority))
    }
}
